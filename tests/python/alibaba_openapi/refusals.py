"""Signatures, bad parameters, and the rules that gRPC calls have too."""

import json
import time
from pathlib import Path
from unittest import mock

import requests
from alibabacloud_gateway_pop.client import support
from alibabacloud_tea_openapi.utils import Utils
from harness import (
    APP,
    CA,
    ENDPOINTS,
    KEY,
    MAIN,
    SIGNATURES,
    Sdk,
    admin,
    b64,
    cli,
    eventually,
    fails,
    has,
    metadata,
    new_key,
)


def sent_by(call, **params):
    """Makes a call and returns the HTTP request that the SDK sent."""
    with mock.patch.object(requests.Session, "send", autospec=True, side_effect=requests.Session.send) as spy:
        call(**params)
    return spy.call_args.args[1]


def resend(request, old="", new=""):
    """Sends a request again with some text replaced, and returns the error code."""
    headers = {name: value.replace(old, new) for name, value in request.headers.items()}
    body = (request.body or b"").replace(old.encode(), new.encode())
    return (
        requests.request(request.method, request.url.replace(old, new), headers=headers, data=body, verify=CA)
        .json()
        .get("Code")
    )


def signed_at(minutes, call):
    text = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 60 * minutes))
    with (
        mock.patch.object(Utils, "get_timestamp", lambda: text),
        mock.patch.object(support, "get_timestamp", lambda: text),
    ):
        call()


def records(options):
    calls = map(json.loads, admin(f"audit search {options}").splitlines())
    return [attempt for call in calls for attempt in [call, *call.get("duplicates", [])]]


def check_each_signature(owner):
    awkward, key = "canary +*~%2F&=/é密钥", new_key()
    for signature in SIGNATURES:
        sdk = Sdk(*owner.credential, [signature])
        for description in [awkward, ""]:
            sdk.UpdateKeyDescription(KeyId=key, Description=description)
            has(metadata(key), Description=description)
        assert sent_by(sdk.ListClientKeys).method == "GET"
        request = sent_by(
            sdk.CreateSecret,
            SecretName=f"by-{signature.lower()}",
            SecretData=awkward,
            VersionId="1",
            DKMSInstanceId=MAIN,
        )
        assert signature in request.headers.get("Authorization", request.url)
        has(sdk.GetSecretValue(SecretName=f"by-{signature.lower()}"), SecretData=awkward)

        assert resend(request) == "SignatureNonceUsed"
        for change in [
            ("canary", "parrot"),
            ("VersionId=1", "VersionId=2"),
            ("CreateSecret", "DeleteSecret"),
        ]:
            assert resend(request, *change) == "IncompleteSignature", change
        for sign in [-1, 1]:
            signed_at(14 * sign, sdk.DescribeRegions)
            fails("IllegalTimestamp", signed_at, minutes=16 * sign, call=sdk.DescribeRegions)
        fails("IncompleteSignature", Sdk(owner.credential[0], "wrong", [signature]).ListKeys)

    def replays_are_audited():
        assert str(records("--outcome UNAUTHENTICATED")).count("SignatureNonceUsed") == len(SIGNATURES)

    eventually(replays_are_audited)
    assert "canary" not in str(records("--operation CreateSecret"))
    assert not any("canary" in log.read_text() for log in Path().glob("*/messages.log"))


def check_revoked_access_key(_):
    leaver = Sdk.of("leaver")
    admin(f"access revoke-access-key {leaver.credential[0]}")
    for _ in ENDPOINTS:
        fails("InvalidAccessKeyId.NotFound", leaver.DescribeRegions)


def check_unsigned_requests(_):
    # A client certificate does not replace the signature.
    options = {"verify": CA, "cert": ("callers/app.pem", "callers/app.key")}
    for method, query, body, code in [
        ("GET", "Action=ListKeys&Version=2016-01-20", "", "IncompleteSignature"),
        ("GET", "Action=Fly", "", "InvalidAction.NotFound"),
        ("GET", "", "", "MissingParameter"),
        ("PUT", "Action=ListKeys", "", "UnsupportedHTTPMethod"),
        ("POST", "Action=ListKeys", "a" * 400_000, "InvalidParameter"),
    ]:
        response = requests.request(method, f"https://{ENDPOINTS[0]}/?{query}", data=body, **options)
        has(response.json(), Code=code, HttpStatus=response.status_code)


def check_errors_name_the_parameter(_):
    secret, unsupported = {"SecretName": "s", "SecretData": "x", "VersionId": "1"}, "UnsupportedOperation"
    for code, call, name, value, others in [
        (unsupported, new_key, "KeySpec", "Aliyun_SM4", {}),
        (unsupported, new_key, "KeySpec", "EC_SM2", {}),
        (unsupported, APP.GenerateMac, "Algorithm", "HMAC_SM3", {"KeyId": KEY, "Message": "aGk="}),
        (unsupported, APP.GenerateDataKey, "Recipient", "{}", {"KeyId": KEY}),
        (unsupported, APP.CreateSecret, "SecretType", "Redis", secret),
        (unsupported, APP.CreateSecret, "EnableAutomaticRotation", True, secret),
        (unsupported, APP.CreateSecret, "ExtendedConfig", {"a": "b"}, secret),
        (unsupported, APP.ListKeys, "Filters", '[{"Key":"Color","Values":["red"]}]', {}),
        (
            unsupported,
            new_key,
            "EnableAutomaticRotation",
            True,
            {"RotationInterval": "7d", "Origin": "EXTERNAL"},
        ),
        ("Unsupported.ProtectionLevel", new_key, "ProtectionLevel", "HSM", {}),
        ("InvalidParameter", new_key, "RotationInterval", "36h", {"EnableAutomaticRotation": True}),
        ("InvalidParameter", APP.GenerateMac, "Message", "not base64", {"KeyId": KEY}),
        ("InvalidParameter", APP.Decrypt, "CiphertextBlob", b64(b"0" * 36 + bytes(40)), {}),
        ("InvalidParameter", APP.ListKeys, "PageSize", 101, {}),
        ("MissingParameter", APP.DescribeKey, "KeyId", "", {}),
    ]:
        assert name in fails(code, call, **{name: value}, **others)["Message"]


def check_denials_quotas_and_audit_equal_grpc(_):
    admin("instance create small --keys 1 --qps 1")
    key = APP.CreateKey(DKMSInstanceId="small")["KeyMetadata"]["KeyId"]
    full = fails("Rejected.LimitExceeded", APP.CreateKey, DKMSInstanceId="small")
    assert full["Message"] in cli("key create --instance small --spec AES_256", ok=False)
    denied = fails("Forbidden.NoPermission", Sdk.of("admin").DisableKey, KeyId=key)
    cli(f"--as admin key disable {key}", ok=False)
    eventually(
        lambda: fails("Rejected.Throttling", lambda: [APP.GenerateDataKey(KeyId=key) for _ in range(20)])
    )
    allowed = APP.DisableKey(KeyId=key)
    cli(f"key disable {key}")

    def audited_alike():
        found = records("--instance small")
        for reply in [full, denied, allowed]:
            ours = next((record for record in found if record["request"] == reply["RequestId"]), None)
            assert ours and "alibaba-action" in str(ours["resources"])
            assert essence(ours) in [essence(record) for record in found if record["surface"] == "grpc"], (
                found
            )

    eventually(audited_alike)


def essence(record):
    resources = [
        item
        for item in record["resources"]
        if "alibaba-action" not in str(item) and "access-key" not in str(item)
    ]
    return [
        record["principal"]["name"],
        sorted(resources, key=str),
        *(record[name] for name in ["operation", "instance", "decision", "outcome"]),
    ]
