#!/usr/bin/env python3
"""Compare the Python client with the AWS Encryption SDK, and with the client of release 0.4.0.

usage: python_client.py --current PYTHON --released PYTHON --aws PYTHON

Each PYTHON has that library installed. $TWINKEEP_HOME is a cluster from `twinkeep dev up --sdk-credentials`,
and its `aws/env` is in the environment. Each sample is a new process, and the two sides take turns.
"""

import argparse
import importlib
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

VALUES, CALLS, ROUNDS, FILE_BYTES, BLOCK_BYTES = 10_000, 2000, 3, 1 << 30, 256 << 10
VALUE = b"someone@example.com"
Library = tuple[Callable[[int], object], Callable[[BinaryIO, BinaryIO], object]]


def twinkeep_library(key: str) -> Library:
    twinkeep = importlib.import_module("twinkeep")
    kms = twinkeep.Client.from_context()
    keys = twinkeep.DataKeys(kms, key)
    return lambda row: keys.encrypt(VALUE, {"id": str(row)}), lambda *files: kms.encrypt_file(key, *files)


def aws_library(key: str) -> Library:
    """Uses the SDK's fastest settings with key commitment: no signature, and frames as large as ours."""
    sdk, boto3 = importlib.import_module("aws_encryption_sdk"), importlib.import_module("boto3")
    provider = sdk.StrictAwsKmsMasterKeyProvider(
        key_ids=[boto3.client("kms").describe_key(KeyId=key)["KeyMetadata"]["Arn"]]
    )
    cache = sdk.LocalCryptoMaterialsCache(100)
    cached = sdk.CachingCryptoMaterialsManager(master_key_provider=provider, cache=cache, max_age=300.0)
    client, algorithm = sdk.EncryptionSDKClient(), sdk.Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY

    def file(source: BinaryIO, destination: BinaryIO) -> None:
        options = {"key_provider": provider, "algorithm": algorithm, "frame_length": BLOCK_BYTES}
        with client.stream(mode="e", source=source, **options) as stream:
            while block := stream.read(BLOCK_BYTES):
                destination.write(block)

    # A context for each row would need a data key for each row.
    return lambda _: client.encrypt(source=VALUE, materials_manager=cached, algorithm=algorithm), file


def seconds(work: Callable[[], object]) -> float:
    started = time.perf_counter()
    work()
    return time.perf_counter() - started


def sample(task: str, library: str) -> float:
    key = Path(os.environ["TWINKEEP_HOME"], "first-key").read_text()
    if task == "call":
        kms = importlib.import_module("twinkeep").Client.from_context(zone="a")
        times = [seconds(lambda: kms.encrypt(key, VALUE)) for _ in range(CALLS)]
        return statistics.median(times[CALLS // 10 :])
    value, file = (aws_library if library == "aws" else twinkeep_library)(key)
    value(0)
    if task == "column":
        return seconds(lambda: [value(row) for row in range(VALUES)])
    # A sparse source and no destination, so that the disk does not decide the result.
    with tempfile.TemporaryFile() as source, open(os.devnull, "wb") as destination:
        source.truncate(FILE_BYTES)
        return seconds(lambda: file(source, destination))


def compare(pythons: dict[str, str], task: str, other: str, ratio_max: float) -> float:
    """Prints the medians, and returns the current client's peak memory in MiB."""
    samples: dict[str, list[Any]] = {"current": [], other: []}
    for _ in range(ROUNDS):
        for library, found in samples.items():
            found.append(
                json.loads(subprocess.check_output([pythons[library], __file__, "sample", task, library]))
            )
    ours, theirs = (statistics.median(time for time, _ in found) for found in samples.values())
    verdict = "met" if ours / theirs <= ratio_max else "MISSED"
    print(f"{task}: {ours * 1000:.3f} ms, {other} {theirs * 1000:.3f} ms", end=", ")
    print(f"ratio {ours / theirs:.2f}, target {ratio_max}: {verdict}", flush=True)
    return float(max(kib for _, kib in samples["current"]) / 1024)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("current", "released", "aws"):
        parser.add_argument(f"--{name}", required=True, metavar="PYTHON")
    pythons = vars(parser.parse_args())
    compare(pythons, "call", "released", 1.2)
    compare(pythons, "column", "aws", 0.5)
    memory = compare(pythons, "file", "aws", 1)
    print(f"file: peak memory {memory:.0f} MiB, target 64: {'met' if memory < 64 else 'MISSED'}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["sample"]:
        print(json.dumps([sample(*sys.argv[2:]), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss]))
    else:
        main()
