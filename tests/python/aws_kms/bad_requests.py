"""Bad signatures, bad parameters and unsupported features."""

import datetime
import json
import os
from unittest import mock

import boto3
import urllib3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from harness import ENDPOINTS, KEY, KMS, Kms, admin, fails, new_key
from model import MODEL, REFUSED

# The client certificate of a caller with every key permission must not replace a signature.
HTTP = urllib3.PoolManager(
    ca_certs=os.environ["AWS_CA_BUNDLE"], cert_file="callers/app.pem", key_file="callers/app.key"
)
CREDENTIALS = boto3.Session().get_credentials()
UNCHECKED = Kms(parameter_validation=False)


def signed(action="ListKeys", body='{"Limit": 1}', service="kms", region="us-east-1", minutes=0):
    headers = {"Content-Type": "application/x-amz-json-1.1"}
    if action:
        headers["X-Amz-Target"] = f"TrentService.{action}"
    request = AWSRequest("POST", f"{ENDPOINTS[0]}/", headers, body)
    now = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=minutes)
    with mock.patch("botocore.auth.get_current_datetime", return_value=now):
        SigV4Auth(CREDENTIALS, service, region).add_auth(request)
    return request


def send(request, old="", new=""):
    """Sends a request with some text replaced, and returns `TYPE: MESSAGE` or `OK`."""
    headers = {name: value.replace(old, new) for name, value in request.headers.items()}
    response = HTTP.request(
        "POST", request.url.replace(old, new), headers=headers, body=request.data.replace(old, new)
    )
    assert response.status < 500, response.data
    return "OK" if response.status == 200 else "{__type}: {message}".format(**json.loads(response.data))


def starts(text, prefix):
    assert text.startswith(prefix), (text, prefix)


def check_tampered_signatures():
    request = signed()
    starts(send(request), "OK")
    date = request.headers["X-Amz-Date"]
    for change in [
        ('"Limit": 1', '"Limit": 2'),
        ("ListKeys", "ListAliases"),
        (ENDPOINTS[0], ENDPOINTS[1]),
        (request.url, f"{request.url}?a=b"),
        (date, f"{date[:-2]}{int(date[-2]) ^ 1}Z"),
        (request.headers["Authorization"][-64:], "0" * 64),
    ]:
        starts(send(request, *change), "InvalidSignatureException")
    starts(send(request, "SignedHeaders", "Headers"), "IncompleteSignatureException")
    del request.headers["Authorization"]
    starts(send(request), "MissingAuthenticationTokenException")
    request = signed(action=None)
    request.headers["X-Amz-Target"] = "TrentService.ListKeys"
    starts(send(request), "IncompleteSignatureException")


def check_expired_and_wrongly_scoped_signatures():
    # SDKs correct their clocks when they see these words.
    for sign in [-1, 1]:
        starts(send(signed(minutes=4 * sign)), "OK")
        starts(send(signed(minutes=6 * sign)), "InvalidSignatureException: Signature expired")
    for scope in [{"service": "sts"}, {"service": "kms-xks-proxy"}, {"region": "eu-west-3"}]:
        starts(send(signed(**scope)), "InvalidSignatureException: Credential should be scoped")


def check_wrong_and_revoked_credentials():
    leaver = Kms.of("leaver", ["KEY_USER"])
    admin(f"access revoke-access-key {leaver.credential['aws_access_key_id']}")
    for kms, code, sts_code in [
        (Kms(CREDENTIALS.access_key, "wrong"), "InvalidSignature", "SignatureDoesNotMatch"),
        (Kms("AKIAIOSFODNN7EXAMPLE", "wrong"), "UnrecognizedClient", "InvalidClientTokenId"),
        (Kms("test", "test"), "UnrecognizedClient", "InvalidClientTokenId"),
        (leaver, "UnrecognizedClient", "InvalidClientTokenId"),
    ]:
        for _ in ENDPOINTS:
            fails(code, kms.GenerateRandom, NumberOfBytes=1)
        fails(sts_code, kms.client("sts").get_caller_identity)


def check_malformed_bodies():
    starts(send(signed("Fly")), "UnknownOperationException")
    for body in [
        "{",
        "[]",
        "[" * 9999,
        '{"KeyId": 1, "Plaintext": "eA=="}',
        '{"KeyId": "alias/a", "Plaintext": "canary!"}',
    ]:
        error = send(signed("Encrypt", body))
        starts(error, "SerializationException")
        assert "canary" not in error


def check_refused_actions():
    assert len(REFUSED) == 11
    for action in REFUSED:
        message = fails("UnsupportedOperation", getattr(UNCHECKED, action))["Error"]["Message"].lower()
        assert any(feature in message for feature in ["grants", "custom key stores", "multi-region"]), message


def check_required_parameters():
    """Leaves out each parameter that the service model requires."""
    key = new_key()

    def example(name, shape):
        text = "alias/required" if name == "AliasName" else shape.metadata.get("enum", [key])[0]
        return {"blob": b"x", "list": [], "string": text}[shape.type_name]

    for action in set(MODEL.operation_names) - REFUSED:
        shape = MODEL.operation_model(action).input_shape
        whole = {name: example(name, shape.members[name]) for name in shape.required_members}
        for absent in whole:
            params = {name: value for name, value in whole.items() if name != absent}
            fails("Validation", getattr(UNCHECKED, action), **params)


def check_errors_name_the_parameter():
    key = {"KeyId": new_key()}
    text, wrong = key | {"Plaintext": b"x"}, []
    before = KMS.ListKeys(Limit=1000)["Keys"]
    for code, action, name, values, others in [
        ("Validation", "Encrypt", "KeyId", ["", "x" * 2049], text),
        ("Validation", "Encrypt", "Plaintext", [b"", bytes(4097)], key),
        ("Validation", "Encrypt", "EncryptionAlgorithm", ["ROT13"], text),
        ("InvalidGrantToken", "Encrypt", "GrantTokens", [["token"]], text),
        ("Validation", "Decrypt", "CiphertextBlob", [b"", bytes(6145)], {}),
        ("Validation", "GenerateDataKey", "NumberOfBytes", [-1, 0, 1025], key),
        ("Validation", "GenerateDataKey", "NumberOfBytes", [32], key | {"KeySpec": "AES_256"}),
        (
            "Validation",
            "GenerateDataKey",
            "Recipient",
            [{"AttestationDocument": b"x"}],
            key | {"NumberOfBytes": 1},
        ),
        ("Validation", "GenerateRandom", "NumberOfBytes", [0, 1025], {}),
        ("Validation", "Sign", "Message", [bytes(4097)], key | {"SigningAlgorithm": "ECDSA_SHA_256"}),
        ("Validation", "ScheduleKeyDeletion", "PendingWindowInDays", [0, 6, 31], key),
        ("Validation", "EnableKeyRotation", "RotationPeriodInDays", [89, 2561], key),
        ("Validation", "ListKeys", "Limit", [0, 1001], {}),
        ("Validation", "CreateKey", "Description", ["x" * 8193], {}),
        ("Validation", "CreateKey", "KeySpec", ["RSA_1", "SM2"], {}),
        ("Validation", "CreateKey", "Tags", [[{"TagKey": "k" * 129, "TagValue": ""}]], {}),
        ("Validation", "TagResource", "Tags", [[{"TagKey": "k", "TagValue": "v" * 257}]], key),
        ("Validation", "UntagResource", "TagKeys", [[""], ["k" * 129]], key),
        ("Validation", "ListAliases", "Marker", ["x" * 1025], {}),
        ("Validation", "CreateKey", "KeyUsage", ["SIGN_VERIFY"], {}),
        ("UnsupportedOperation", "CreateKey", "MultiRegion", [True], {}),
        ("UnsupportedOperation", "CreateKey", "CustomKeyStoreId", ["cks-1234567890abcdef0"], {}),
        ("UnsupportedOperation", "CreateKey", "Origin", ["AWS_CLOUDHSM", "EXTERNAL_KEY_STORE"], {}),
    ]:
        for value in values:
            try:
                message = fails(code, getattr(UNCHECKED, action), **others | {name: value})["Error"][
                    "Message"
                ]
                assert name.lower() in message.lower(), message
            except AssertionError as error:
                wrong.append(f"{action} {name}: {error}")
    assert not wrong, "\n".join(wrong)
    assert KMS.ListKeys(Limit=1000)["Keys"] == before
    # The Encryption SDKs send an empty list.
    KMS.Encrypt(KeyId=KEY, Plaintext=b"x", GrantTokens=[], DryRun=False)
