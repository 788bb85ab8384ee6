"""Compares Twinkeep's key policy decisions with the reference evaluator. Runs in a dev cluster's directory.

The arguments are a seed and a number of cases. Twinkeep must refuse what AWS refuses, must never allow more,
and may allow less only where it has reported a statement, or where a context key differs in case from the
policy's. Callers have access only through the key's policy.
"""

import base64
import json
import os
import re
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path

import boto3
import generate
import reference
from botocore.exceptions import ClientError
from reference import Verdict

SEED, CASES = map(int, sys.argv[1:])
TLS = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
SESSION = boto3.Session()


def admin(command):
    line = ["twinkeep", "--as", "admin", "--output", "json", *command.split()]
    return json.loads(subprocess.check_output(line))


def rpc(token, name, **request):
    """Calls the JSON API. A refusal has the member `reason`."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    url = f"{os.environ['AWS_ENDPOINT_URL']}/v1/{name}"
    try:
        response = urllib.request.urlopen(
            urllib.request.Request(url, json.dumps(request).encode(), headers), context=TLS
        )
    except urllib.error.HTTPError as error:
        response = error
    return json.load(response)


def ok(token, name, **request):
    response = rpc(token, name, **request)
    assert "reason" not in response, (name, response)
    return response


def pairs(context):
    return [{"key": key, "value": value} for key, value in context.items()]


class Account:
    """An instance with a key, and an admin that has no access to other instances."""

    def __init__(self, name):
        self.name = name
        admin(f"instance create {name}")
        for role in ["ADMIN", "KEY_ADMIN", "KEY_USER"]:
            admin(f"access grant {name}-admin --role {role} --instance {name}")
        admin(f"access create-token {name}-admin --out {name}.token")
        self.token = Path(f"{name}.token").read_text().strip()
        key = ok(self.token, "CreateKey", spec="KEY_SPEC_AES_256")["key"]
        self.key_id, self.key = key["keyId"], reference.Key(key["awsArn"], generate.ALIASES)
        for alias in generate.ALIASES:
            ok(self.token, "CreateAlias", alias=alias, keyId=self.key_id)

    def put_role(self, mount, caller, **method):
        name = {"instanceId": self.name, "mount": mount, "name": caller.name.lower()}
        role = {"name": name, "caller": caller.name.lower(), **method}
        ok(self.token, "PutLoginRole", role=role | {"awsName": caller.path + caller.name}, replace=True)
        return name

    def session(self, caller):
        self.put_role("sts", caller, sourceCallers=["aws-app"])
        keys = SESSION.client("sts").assume_role(RoleArn=caller.arn, RoleSessionName=caller.session)
        return AwsClient(*map(keys["Credentials"].get, ["AccessKeyId", "SecretAccessKey", "SessionToken"]))

    def login(self, caller):
        name = self.put_role("approle", caller, appRole={"roleId": caller.name})
        secret = ok(self.token, "CreateSecretId", role=name)["secretId"]
        proof = {"instanceId": self.name, "mount": "approle", "roleId": caller.name, "secretId": secret}
        return JsonClient(ok(None, "Login", **proof)["token"])

    def access_key(self, caller):
        admin(f"access grant {caller.name} --role KEY_USER --instance {self.name}")
        created = admin(f"access create-access-key {caller.name} --out {caller.name}.secret")
        secret = Path(f"{caller.name}.secret").read_text().strip()
        return AwsClient(created["access_key"]["access_key_id"], secret, None)


class AwsClient:
    def __init__(self, key_id, secret, token):
        self.kms = SESSION.client(
            "kms", aws_access_key_id=key_id, aws_secret_access_key=secret, aws_session_token=token
        )

    def is_allowed(self, request, ciphertext):
        key = f"{PROD.key.arn.rsplit(':', 1)[0]}:{request.alias}" if request.alias else PROD.key.arn
        context, blob = dict(request.context), base64.b64decode(ciphertext)
        own = {"KeyId": key, "EncryptionContext": context}
        method, params = {
            "Encrypt": ("encrypt", own | {"Plaintext": b"x"}),
            "Decrypt": ("decrypt", own | {"CiphertextBlob": blob}),
            "GenerateDataKey": ("generate_data_key", own | {"NumberOfBytes": 32}),
            "GenerateDataKeyWithoutPlaintext": (
                "generate_data_key_without_plaintext",
                own | {"NumberOfBytes": 32},
            ),
            "DescribeKey": ("describe_key", {"KeyId": key}),
            "ReEncrypt": (
                "re_encrypt",
                {
                    "CiphertextBlob": blob,
                    "SourceKeyId": key,
                    "DestinationKeyId": key,
                    "SourceEncryptionContext": context,
                    "DestinationEncryptionContext": context,
                },
            ),
        }[request.operation]
        try:
            getattr(self.kms, method)(**params)
        except ClientError as error:
            assert error.response["Error"]["Code"] == "AccessDeniedException", (request, error)
            return False
        return True


class JsonClient:
    """The token of a login role, which cannot sign a request to the AWS API."""

    def __init__(self, token):
        self.token = token

    def is_allowed(self, request, ciphertext):
        key, context = request.alias or PROD.key_id, pairs(request.context)
        own = {"keyId": key, "encryptionContext": context}
        params = {
            "Encrypt": own | {"plaintext": "AA=="},
            "Decrypt": own | {"ciphertext": ciphertext},
            "DescribeKey": {"keyId": key},
            "ReEncrypt": {
                "ciphertext": ciphertext,
                "destinationKeyId": key,
                "sourceEncryptionContext": context,
                "destinationEncryptionContext": context,
            },
        }.get(request.operation, own)
        response = rpc(self.token, request.operation, **params)
        assert response.get("reason") in (None, "PERMISSION_DENIED"), (request, response)
        return "reason" not in response


def client_of(caller):
    account = PROD if caller.account == PROD.key.account else STAGING
    if caller.kind == "role":
        return account.session(caller)
    # Two accounts cannot both have cluster-wide credentials under one name.
    return account.login(caller) if account is PROD else account.access_key(caller)


def reported(warnings):
    """Returns the indexes of the statements with a warning."""
    # No request here changes the key or the context, rotates a key or imports one.
    warnings = [text for text in warnings if not re.search("stops ReEncrypt to another|also needs", text)]
    return {int(re.match(r"Statement\[(\d+)\]", text)[1]) for text in warnings}


def put_policy(policy):
    return rpc(
        PROD.token, "PutPolicy", target={"keyId": PROD.key_id}, document=json.dumps(policy), replace=True
    )


def ask(request):
    return CLIENTS[request.caller].is_allowed(request, CIPHERTEXTS[str(request.context)])


def is_reported(policy, request, decision, warnings):
    """Tells whether a warning is about an Allow that applies at AWS, or the Denies that stop the request."""
    indexes = reported(warnings)
    if indexes & set(decision.allows):
        return True
    statements = enumerate(policy["Statement"])
    rest = [one for index, one in statements if one["Effect"] == "Allow" or index not in indexes]
    is_allowed = "reason" not in put_policy(policy | {"Statement": rest}) and ask(request)
    assert "reason" not in put_policy(policy)
    return is_allowed


def depends_on_case(policy, request):
    """Tells whether AWS would deny the request if only the exact name of a context key matched."""

    def exact(found):
        return found[0] if found[1] in request.context else f'{found[0][:-2]}-absent":'

    text = re.sub(r'(?i)"kms:EncryptionContext:([^"]+)":', exact, json.dumps(policy))
    return reference.evaluate(json.loads(text), PROD.key, request).verdict == Verdict.DENY


def compare(case):
    """Yields each outcome, with its details if it is a failure."""
    put, refusal = put_policy(case.policy), reference.refusal(case.policy)
    if "reason" in put:
        assert put["reason"] == "INVALID_FIELD", put
        yield ("both refuse" if refusal else "only Twinkeep refuses"), None
        return
    if refusal:
        yield f"accepts what AWS refuses: {refusal.split(' arn:')[0]}", case.policy
        return
    yield "both accept", None
    for request in case.requests:
        decision = reference.evaluate(case.policy, PROD.key, request)
        if decision.verdict == Verdict.EITHER:
            continue
        is_allowed = ask(request)
        details = (request, case.policy, put.get("warnings"))
        if is_allowed == (decision.verdict == Verdict.ALLOW):
            yield ("both allow" if is_allowed else "both deny"), None
        elif is_allowed and request.caller.account != PROD.key.account:
            yield "allows another account's caller", details
        elif is_allowed:
            yield ("misses a Deny" if decision.denies else "allows without an Allow"), details
        elif is_reported(case.policy, request, decision, put.get("warnings", [])):
            yield "allows less, and reports it", None
        elif depends_on_case(case.policy, request):
            yield "needs the exact name of a context key", None
        else:
            yield "allows less without a report", details


PROD, STAGING = Account("prod"), Account("staging")
NAMED = generate.principals(SEED, PROD.key.account, STAGING.key.account)
CLIENTS = {caller: client_of(caller) for caller in NAMED}
cases = [generate.case(SEED, number, PROD.key, NAMED) for number in range(CASES)]
contexts = {str(request.context): request.context for case in cases for request in case.requests}
CIPHERTEXTS = {
    name: ok(PROD.token, "Encrypt", keyId=PROD.key_id, plaintext="AA==", encryptionContext=pairs(context))[
        "ciphertext"
    ]
    for name, context in contexts.items()
}

counts, failures = Counter(), []
for number, case in enumerate(cases):
    for outcome, details in compare(case):
        counts[outcome] += 1
        if details:
            failures.append(f"case {number} {outcome}: {details}")
print(*failures, json.dumps(counts, indent=2), sep="\n")
assert not failures, f"{len(failures)} differences with seed {SEED}"
# Refusing or reporting everything must not pass.
assert counts["both accept"] > CASES * 0.5 and counts["both allow"] > CASES * 0.8, counts
