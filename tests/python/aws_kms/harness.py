"""Calls a dev cluster through boto3 and the CLI. The working directory is the cluster's."""

import itertools
import json
import os
import re
import shlex
import subprocess
import uuid
from functools import partial
from pathlib import Path

import boto3
import polling
from botocore import xform_name
from botocore.config import Config
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_der_public_key,
)
from model import validate_response

# The cluster's first key, which the native API created.
KEY = os.environ["KEY_ARN"]
ACCOUNT = KEY.split(":")[4]
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
OAEP_SHA_1 = padding.OAEP(padding.MGF1(hashes.SHA1()), hashes.SHA1(), None)
WRAPPING = {"WrappingAlgorithm": "RSAES_OAEP_SHA_256", "WrappingKeySpec": "RSA_2048"}
succeeded = set()


def cli(line, stdin=b"", ok=True):
    ran = subprocess.run(["twinkeep", *shlex.split(line)], input=stdin, capture_output=True)
    assert (ran.returncode == 0) == ok, (line, ran.stderr)
    return ran.stdout


def admin(line):
    return cli(f"--as admin --output json {line}")


ENDPOINTS = re.findall(r"https://[\d.:]+", cli("dev status --output json").decode())


eventually = partial(polling.eventually, errors=(AssertionError, ClientError), until_true=False, interval=0.1)


def has(actual, **expected):
    assert {name: actual.get(name) for name in expected} == expected, (actual, expected)
    return actual


def fails(code, call, /, **params):
    """Expects the error `code` + `Exception`, and returns the response."""
    try:
        call(**params)
    except ClientError as error:
        assert error.response["Error"]["Code"].removesuffix("Exception") == code, (error, str(params)[:300])
        return error.response
    raise AssertionError(f"expected {code} for {str(params)[:300]}")


class Kms:
    """`kms.Action(Parameter=…)` returns the validated response. Consecutive calls use different nodes."""

    def __init__(self, key_id=None, secret=None, **config):
        self.credential = {"aws_access_key_id": key_id, "aws_secret_access_key": secret}
        self.config = Config(**config)
        self.clients = itertools.cycle([self.client("kms", endpoint) for endpoint in ENDPOINTS])

    def client(self, service, endpoint=None):
        client = boto3.client(service, endpoint_url=endpoint, config=self.config, **self.credential)
        client.meta.events.register("after-call.kms", validate_response)
        return client

    @classmethod
    def of(cls, caller, roles=(), instance="main", **config):
        for role in roles:
            admin(f"access grant {caller} --role {role} --instance {instance}")
        created = json.loads(admin(f"access create-access-key {caller} --out {caller}.secret"))
        secret = Path(f"{caller}.secret").read_text().strip()
        kms = cls(created["access_key"]["access_key_id"], secret, **config)
        for endpoint in ENDPOINTS:
            eventually(kms.client("sts", endpoint).get_caller_identity)
        return kms

    def __getattr__(self, action):
        def call(**params):
            response = getattr(next(self.clients), xform_name(action))(**params)
            succeeded.add(action)
            return response

        return call


KMS = Kms()


def new_key(spec="SYMMETRIC_DEFAULT", usage="ENCRYPT_DECRYPT", **params):
    return KMS.CreateKey(KeySpec=spec, KeyUsage=usage, **params)["KeyMetadata"]["Arn"]


def new_alias(key):
    name = f"alias/{uuid.uuid4()}"
    KMS.CreateAlias(AliasName=name, TargetKeyId=key)
    return name


def metadata(key):
    return KMS.DescribeKey(KeyId=key)["KeyMetadata"]


def encrypt(key, **params):
    return KMS.Encrypt(KeyId=key, Plaintext=b"dawn", **params)["CiphertextBlob"]


def tags(**values):
    return [{"TagKey": key, "TagValue": value} for key, value in values.items()]


def pkcs8(private):
    return private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())


def import_request(key, material, algorithm="RSAES_OAEP_SHA_256"):
    """Returns the parameters of ImportKeyMaterial."""
    parameters = has(
        KMS.GetParametersForImport(KeyId=key, **WRAPPING | {"WrappingAlgorithm": algorithm}), KeyId=key
    )
    public = load_der_public_key(parameters["PublicKey"])
    assert public.key_size == 2048
    oaep, transport = OAEP_SHA_1 if algorithm.endswith("SHA_1") else OAEP, os.urandom(32)
    if algorithm.startswith("RSA_AES"):
        encrypted = public.encrypt(transport, oaep) + aes_key_wrap_with_padding(transport, material)
    else:
        encrypted = public.encrypt(material, oaep)
    return {
        "KeyId": key,
        "ImportToken": parameters["ImportToken"],
        "EncryptedKeyMaterial": encrypted,
        "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE",
    }


def statement(effect, principal, action, **others):
    principal = "*" if principal == "*" else {"AWS": f"arn:aws:iam::{ACCOUNT}:{principal}"}
    return {"Effect": effect, "Principal": principal, "Action": action, "Resource": "*", **others}


def policy(*statements):
    """Returns AWS's default key policy with further statements."""
    root = statement("Allow", "root", "kms:*", Sid="Enable IAM User Permissions")
    return json.dumps(
        {"Version": "2012-10-17", "Id": "key-default-1", "Statement": [root, *statements]}, indent=3
    )
