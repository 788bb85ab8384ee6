"""Bad requests, revocation, denials, quotas and audit records."""

import hashlib
import http.client
import json
import ssl
import subprocess
import time
import unittest
from email.utils import formatdate
from functools import partial

import polling
from fixture import CA, NODE, Sdk, admin, client_key, settings, twinkeep
from openapi_credential.client import Client as Credential
from openapi_credential.models import Config
from openapi_util.client import Client as Util
from openapi_util.protobuf import api_pb2
from Tea.exceptions import TeaException

kms = Sdk()
ENCRYPT = {"key_id": "alias/aes", "plaintext": b"x"}
BODY = api_pb2.EncryptRequest(KeyId="alias/aes", Plaintext=b"x").SerializeToString()
OK, DENIED, INVALID = (200, ""), (403, "Forbidden.NoPermission"), (400, "InvalidParameter")
UNSUPPORTED, UNAUTHORIZED, MISMATCH = (
    (400, "UnsupportedOperation"),
    (404, "Unauthorized"),
    (401, "SignatureNotMatch"),
)
KEY = settings()
SIGNER = Credential(
    Config(type="rsa_key_pair", client_key_file=KEY["client_key_file"], password=KEY["password"])
)


def outcome(call, **fields):
    try:
        call(**fields)
    except TeaException as error:
        return error.data["httpCode"], error.code
    return OK


def signed(body=BODY, **changed):
    """Returns the headers of an Encrypt request, signed by the SDK."""
    headers = {
        "date": formatdate(usegmt=True),
        "content-type": "application/x-protobuf",
        "content-sha256": hashlib.sha256(body).hexdigest().upper(),
        "x-kms-acccesskeyid": SIGNER.get_access_key_id(),
        "x-kms-apiname": "Encrypt",
        "x-kms-apiversion": "dkms-gcs-0.2",
        "x-kms-signaturemethod": "RSA_PKCS1_SHA_256",
    } | changed
    return headers | {
        "authorization": SIGNER.get_signature(Util.get_string_to_sign("POST", "/", headers, {}))
    }


def send(headers, body=BODY):
    """Returns the outcome and the error's request id."""
    connection = http.client.HTTPSConnection(NODE, context=ssl.create_default_context(cafile=CA), timeout=30)
    connection.request("POST", "/", body, headers)
    response = connection.getresponse()
    error = api_pb2.Error.FromString(b"" if response.status == 200 else response.read())
    connection.close()
    return (response.status, error.ErrorCode), error.RequestId


eventually = partial(polling.eventually, interval=0.05)


def records(options):
    return [json.loads(line) for line in twinkeep(f"audit search {options} --output json").splitlines()]


class Refusals(unittest.TestCase):
    def test_tampered_and_stale_requests(self):
        good, other = signed(), BODY[:-1] + b"y"
        for changed, expected in [
            ({}, OK),
            ({"authorization": good["authorization"].replace("Bearer", "TOKEN")}, OK),
            ({"host": f"https://{NODE}"}, OK),
            ({"x-kms-apiname": "AdvanceEncrypt"}, MISMATCH),
            ({"x-kms-added": "1"}, MISMATCH),
            ({"date": formatdate(time.time() + 300, usegmt=True)}, MISMATCH),
            ({"authorization": signed(other)["authorization"]}, MISMATCH),
            ({"authorization": ""}, (400, "InvalidParam")),
            ({"date": "today"}, (400, "InvalidParam")),
            ({"x-kms-signaturemethod": "HMAC"}, (400, "InvalidParam")),
            ({"x-kms-acccesskeyid": ""}, (400, "MissingParameter")),
            ({"x-kms-apiname": "AdvanceSign"}, (400, "InvalidApiName")),
            ({"x-kms-apiversion": "1"}, (400, "InvalidApiVersion")),
            ({"content-type": "text/plain"}, (415, "InvalidContentType")),
            (signed(date=formatdate(time.time() - 1000, usegmt=True)), (400, "RequestTimeTooSkewed")),
            (signed(date=formatdate(time.time() + 1000, usegmt=True)), (400, "RequestTimeTooSkewed")),
            (signed(**{"x-kms-migrationkeyversionid": "1"}), INVALID),
        ]:
            self.assertEqual(send(good | changed)[0], expected, changed)
        self.assertEqual(send(signed(b"\xff"), b"\xff")[0], INVALID)
        self.assertEqual(send(good | {"x-kms-added": "1"}, bytes(200_000))[0], MISMATCH)
        refused = [send(good, body) for body in [other, b"\xff"]]
        self.assertEqual([result for result, _ in refused], [(400, "InvalidParam")] * 2)
        ids = {request for _, request in refused}
        eventually(lambda: ids <= {one["request"] for one in records("--outcome UNAUTHENTICATED")})

    def test_key_version_header_of_the_go_and_java_transfer_clients(self) -> None:
        encrypt = api_pb2.EncryptRequest(KeyId="alias/oaep", Plaintext=b"x", Algorithm="RSAES_OAEP_SHA_256")
        sign = api_pb2.SignRequest(
            KeyId="alias/ec", Message=bytes(32), MessageType="DIGEST", Algorithm="ECDSA_SHA_256"
        )
        oaep, ec = (
            json.loads(twinkeep(f"key describe {one.KeyId} --output json"))["key"]["primary_version"]
            for one in [encrypt, sign]
        )
        for name, request, version, expected in [
            ("Encrypt", encrypt, oaep, OK),
            ("Encrypt", encrypt, ec, INVALID),
            ("Sign", sign, ec, OK),
            ("Sign", sign, oaep, INVALID),
            ("GenerateRandom", api_pb2.GenerateRandomRequest(Length=1), ec, INVALID),
        ]:
            headers = {"x-kms-apiname": name, "x-kms-migrationkeyversionid": version["version_id"]}
            body = request.SerializeToString()
            self.assertEqual(send(signed(body, **headers), body)[0], expected, name)

    def test_bad_fields(self):
        made = kms.encrypt(**ENCRYPT)
        blob = {"key_id": made.key_id, "ciphertext_blob": made.ciphertext_blob, "iv": made.iv}
        for call, fields, expected in [
            (kms.encrypt, ENCRYPT | {"iv": bytes(12)}, UNSUPPORTED),
            (kms.advance_encrypt, ENCRYPT | {"iv": bytes(12)}, UNSUPPORTED),
            (kms.encrypt, ENCRYPT | {"algorithm": "AES_ECB"}, UNSUPPORTED),
            (kms.encrypt, ENCRYPT | {"algorithm": "SM4_GCM"}, UNSUPPORTED),
            (kms.encrypt, ENCRYPT | {"key_id": "alias/oaep", "algorithm": "AES_GCM"}, UNSUPPORTED),
            (kms.advance_encrypt, ENCRYPT | {"key_id": "alias/oaep"}, UNSUPPORTED),
            (kms.encrypt, ENCRYPT | {"key_id": "alias/ec"}, UNSUPPORTED),
            (kms.encrypt, ENCRYPT | {"key_id": "alias/hsm"}, DENIED),  # another instance's endpoint
            (kms.encrypt, ENCRYPT | {"plaintext": bytes(65537)}, INVALID),
            (kms.encrypt, ENCRYPT | {"plaintext": bytes(1 << 20)}, (413, "InvalidParameter")),
            (kms.decrypt, blob | {"iv": bytes(12)}, INVALID),
            (kms.decrypt, blob | {"aad": b"other"}, INVALID),
            (kms.decrypt, blob | {"ciphertext_blob": made.ciphertext_blob[:-1]}, INVALID),
            (kms.generate_random, {"length": -1}, INVALID),
            (kms.get_secret_value, {"secret_name": "none"}, (404, "Forbidden.ResourceNotFound")),
            (
                kms.get_secret_value,
                {"secret_name": "db", "version_id": "v1", "version_stage": "ACSCurrent"},
                INVALID,
            ),
        ]:
            self.assertEqual(outcome(call, **fields), expected, str(fields)[:200])

    def test_key_states(self):
        for command, code in [("disable", "Disabled"), ("schedule-deletion", "PendingDeletion")]:
            twinkeep(f"key {command} alias/off")
            self.assertEqual(
                outcome(kms.encrypt, key_id="alias/off", plaintext=b"x"), (409, f"Rejected.{code}")
            )

    def test_deleted_future_and_expired_client_keys(self):
        admin("access-point create brief --policy payments")
        keys = [client_key("brief", options) for options in ["--expires 10s", "--not-before 1d", ""]]
        expiring, future, deleted = (Sdk(**key) for _, key in keys)
        self.assertEqual(outcome(future.encrypt, **ENCRYPT), UNAUTHORIZED)
        self.assertEqual(outcome(deleted.encrypt, **ENCRYPT), OK)
        admin(f"access-point delete-client-key {keys[2][0]}")
        self.assertEqual(outcome(deleted.encrypt, **ENCRYPT), UNAUTHORIZED)
        eventually(lambda: outcome(expiring.encrypt, **ENCRYPT) == UNAUTHORIZED)

    def test_decisions_and_audit_records_equal_those_of_grpc(self):
        admin("access-point create-network-rule twin --source 127.0.0.0/8")
        allowed = "--permission key-user --resource alias/aes --network-rule twin"
        admin(f"access-point create-policy twin --instance payments {allowed}")
        admin("access-point create twin --policy twin")
        admin("access issue-certificate twin --out callers")
        key_id, key = client_key("twin")
        twin, aes = Sdk(**key), kms.encrypt(**ENCRYPT).key_id
        identity = "--certificate callers/twin.pem --private-key callers/twin.key"
        grpc = f"twinkeep {identity} crypto encrypt --key {aes}"
        for change, expected in [
            ("update-network-rule twin --source 10.0.0.0/8", (DENIED, 3)),
            ("update-policy twin --no-network-rules", (OK, 0)),
            ("update-policy twin --resource alias/gcm", (DENIED, 3)),
        ]:
            admin(f"access-point {change}")
            code = subprocess.run(grpc.split(), input=b"x", capture_output=True).returncode
            self.assertEqual((outcome(twin.encrypt, key_id=aes, plaintext=b"x"), code), expected, change)

        def both_are_recorded():
            found = {True: set(), False: set()}
            extra = [{"kind": "client-key", "name": key_id}, {"kind": "instance-api", "name": "Encrypt"}]
            for one in records("--caller twin --operation Encrypt"):
                is_https = one["surface"] == "https"
                self.assertEqual(all(name in one["resources"] for name in extra), is_https, one)
                resources = [name for name in one["resources"] if name not in extra]
                if one["outcome"] not in ("UNANSWERED", "UNAVAILABLE"):  # a hedged or shed gRPC call
                    fields = ["instance", "decision", "outcome", "input_bytes", "output_bytes"]
                    found[is_https].add((json.dumps(resources), *(one[name] for name in fields)))
            return len(found[True]) == 2 and found[True] == found[False]

        eventually(both_are_recorded)

    def test_qps_quota(self):
        headers = signed()
        admin("instance upgrade payments --qps 1")
        eventually(lambda: send(headers)[0] == (429, "Rejected.Throttling"))
        admin("instance upgrade payments --qps unlimited")
        eventually(lambda: all(send(headers)[0] == OK for _ in range(5)))


unittest.main(warnings="ignore")
