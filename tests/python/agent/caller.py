"""Calls with one client until standard input closes, then prints what happened as JSON.

Each client has only its endpoint, CA and credential set. It encrypts, decrypts and reads the secret
`db`, while a second thread makes writes that are not idempotent, each with a unique label.
"""

import base64
import json
import subprocess
import sys
import threading
import time
import uuid
from contextlib import suppress
from os import environ as env

PLAINTEXT = b"attack at dawn"
ENCODED = base64.b64encode(PLAINTEXT).decode()
SECRET, PASSWORD = "db", "hunter2"
KEY, CA = env["KMS_KEY_ID"], env["KMS_CA_FILE"]


def openapi():
    from alibabacloud_kms20160120 import models
    from alibabacloud_kms20160120.client import Client
    from alibabacloud_tea_openapi.models import Config

    access_key = {"access_key_id": env["ACCESS_KEY_ID"], "access_key_secret": env["ACCESS_KEY_SECRET"]}
    kms = Client(Config(endpoint=env["KMS_ENDPOINT"], ca=CA, **access_key))
    return (
        lambda: kms.encrypt(models.EncryptRequest(key_id=KEY, plaintext=ENCODED)).body.ciphertext_blob,
        lambda blob: kms.decrypt(models.DecryptRequest(ciphertext_blob=blob)).body.plaintext,
        lambda: kms.get_secret_value(models.GetSecretValueRequest(secret_name=SECRET)).body.secret_data,
        lambda label: kms.create_key(models.CreateKeyRequest(description=label)),
    )


def instance():
    from openapi.models import Config
    from sdk import models
    from sdk.client import Client

    client_key = {"client_key_file": env["CLIENT_KEY_FILE"], "password": env["CLIENT_KEY_PASSWORD"]}
    kms = Client(Config(protocol="https", endpoint=env["KMS_ENDPOINT"], ca_file_path=CA, **client_key))
    request = models.AdvanceEncryptRequest(key_id=KEY, plaintext=PLAINTEXT)
    return (
        lambda: kms.advance_encrypt(request).ciphertext_blob,
        lambda blob: kms.advance_decrypt(models.AdvanceDecryptRequest(ciphertext_blob=blob)).plaintext,
        lambda: kms.get_secret_value(models.GetSecretValueRequest(secret_name=SECRET)).secret_data,
        None,
    )


def boto3():
    from boto3 import Session

    session = Session(env["ACCESS_KEY_ID"], env["ACCESS_KEY_SECRET"], region_name="us-east-1")
    kms = session.client("kms", endpoint_url=env["URL"], verify=CA)

    def counted(response):
        report["retries"] += response["ResponseMetadata"]["RetryAttempts"]
        return response

    return (
        lambda: counted(kms.encrypt(KeyId="alias/shop", Plaintext=PLAINTEXT))["CiphertextBlob"],
        lambda blob: counted(kms.decrypt(CiphertextBlob=blob))["Plaintext"],
        None,
        lambda label: kms.create_key(Description=label),
    )


def hvac():
    from hvac import Client

    engines = Client(url=env["URL"], token=env["TOKEN"], verify=CA).secrets
    return (
        lambda: engines.transit.encrypt_data("created-by-encrypt", ENCODED)["data"]["ciphertext"],
        lambda blob: engines.transit.decrypt_data("created-by-encrypt", blob)["data"]["plaintext"],
        lambda: str(engines.kv.v2.read_secret_version("db", raise_on_deleted_version=True)),
        # The agent takes this path for a transit call at first.
        lambda label: engines.kv.v2.create_or_update_secret(f"sign/{label}", {"a": "b"}),
    )


def curl():
    def call(name, /, **request):
        command = ["curl", "-sS", "--fail-with-body", "--cacert", CA, "-H", "@-", "--json"]
        command += [json.dumps(request), f"{env['URL']}/v1/{name}"]
        header = f"Authorization: Bearer {env['TOKEN']}"
        done = subprocess.run(command, input=header, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr + done.stdout
        return json.loads(done.stdout)

    return (
        lambda: call("Encrypt", keyId=KEY, plaintext=ENCODED)["ciphertext"],
        lambda blob: call("Decrypt", ciphertext=blob)["plaintext"],
        lambda: base64.b64decode(call("GetSecretValue", name=SECRET)["value"]).decode(),
        lambda label: call("CreateKey", spec="KEY_SPEC_AES_256", description=label),
    )


def timed(call, *arguments):
    started = time.monotonic()
    try:
        return call(*arguments)
    finally:
        report["calls"] += 1
        report["slowest"] = max(report["slowest"], time.monotonic() - started)


def use():
    assert timed(decrypt, timed(encrypt)) in (PLAINTEXT, ENCODED)
    assert not read_secret or PASSWORD in timed(read_secret)


def change():
    if write:
        label = f"write-{uuid.uuid4()}"
        write(label)
        report["written"].append(label)


def change_eventually():
    """Any election may fail a write."""
    for _ in range(20):
        with suppress(Exception):
            return change()
        time.sleep(0.5)
    change()


def repeat(step, pause, failures):
    while not stop.wait(pause):
        try:
            step()
        except Exception as error:
            report[failures].append(f"{type(error).__name__}: {error}"[:300])


report = {"calls": 0, "slowest": 0, "retries": 0, "failed": [], "written": [], "failed_writes": []}
encrypt, decrypt, read_secret, write = globals()[sys.argv[1]]()
use()
change_eventually()
report["slowest"] = 0
print("calling", flush=True)
stop = threading.Event()
loops = [(use, 0.1, "failed"), (change, 0.5, "failed_writes")]
threads = [threading.Thread(target=repeat, args=loop) for loop in loops]
for thread in threads:
    thread.start()
sys.stdin.read()
stop.set()
for thread in threads:
    thread.join()
# Whatever was lost, the client must work again by now.
use()
change_eventually()
print(json.dumps(report))
