"""Calls a dev cluster through Alibaba's SDK and the CLI. The working directory is the cluster's."""

import base64
import itertools
import json
import os
import re
import shlex
import subprocess
from functools import partial
from pathlib import Path

import polling
from alibabacloud_kms20160120 import models
from alibabacloud_kms20160120.client import Client
from alibabacloud_tea_openapi.models import Config
from Tea.exceptions import TeaException

CA, KEY = os.environ["KMS_CA_FILE"], os.environ["KMS_KEY_ID"]
MAIN = Path("first-instance").read_text()
SIGNATURES = {"ACS3": {}, "HMAC-SHA1": {"signature_algorithm": "v2"}, "ACS4": {"signature_version": "v4"}}
succeeded = set()


def b64(data):
    return base64.b64encode(data).decode()


def cli(line, ok=True):
    ran = subprocess.run(["twinkeep", "--output", "json", *shlex.split(line)], capture_output=True, text=True)
    assert (ran.returncode == 0) == ok, (line, ran.stderr)
    return ran.stdout if ok else ran.stderr


def admin(line):
    return cli(f"--as admin {line}")


eventually = partial(
    polling.eventually, errors=(AssertionError, TeaException), until_true=False, interval=0.1
)


def has(actual, **expected):
    assert {name: actual.get(name) for name in expected} == expected, (actual, expected)
    return actual


def filters(**values):
    return json.dumps([{"Key": key, "Values": value} for key, value in values.items()])


ENDPOINTS = re.findall(r"https://([\d.:]+)", cli("dev status"))


class Sdk:
    """`sdk.Action(Parameter=…)` returns the response as the SDK parsed it.

    Consecutive calls use different nodes and signatures.
    """

    def __init__(self, key_id, secret, signatures=tuple(SIGNATURES), endpoints=ENDPOINTS):
        self.credential = (key_id, secret)
        common = {"access_key_id": key_id, "access_key_secret": secret, "ca": CA, "read_timeout": 60_000}
        self.clients = itertools.cycle(
            Client(Config(endpoint=endpoint, **common, **SIGNATURES[signature]))
            for endpoint, signature in zip(endpoints * len(signatures), itertools.cycle(signatures))
        )

    @classmethod
    def of(cls, caller):
        created = json.loads(admin(f"access create-access-key {caller} --out {caller}.secret"))
        credential = (created["access_key"]["access_key_id"], Path(f"{caller}.secret").read_text().strip())
        for endpoint in ENDPOINTS:
            eventually(cls(*credential, endpoints=[endpoint]).DescribeRegions)
        return cls(*credential)

    def __getattr__(self, action):
        def call(**params):
            method = getattr(next(self.clients), re.sub(r"(?<!^)([A-Z])", r"_\1", action).lower())
            model = getattr(models, f"{action}Request", None)
            request = model and model().from_map(params)
            assert not params or set(params) <= set(request.to_map()), "the SDK lacks a parameter"
            body = (method(request) if model else method()).body.to_map()
            assert body["RequestId"].startswith("req-")
            succeeded.add(action)
            return body

        return call


def fails(code, call, /, **params):
    """Returns the error's body."""
    try:
        call(**params)
    except TeaException as error:
        assert error.code == code, error
        return error.data
    raise AssertionError(f"expected {code}")


APP = Sdk(os.environ["KMS_ACCESS_KEY_ID"], os.environ["KMS_ACCESS_KEY_SECRET"])


def new_key(**params):
    return APP.CreateKey(DKMSInstanceId=MAIN, **params)["KeyMetadata"]["KeyId"]


def metadata(key):
    return APP.DescribeKey(KeyId=key)["KeyMetadata"]
