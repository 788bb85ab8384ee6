"""Key policies, other tenants, quotas and audit."""

import base64
import json
from pathlib import Path

from harness import (
    ACCOUNT,
    KEY,
    KMS,
    Kms,
    admin,
    cli,
    encrypt,
    eventually,
    fails,
    has,
    metadata,
    new_alias,
    new_key,
    policy,
    statement,
    tags,
)

OWNER = ["ADMIN", "KEY_ADMIN", "KEY_USER"]


def check_default_policy_gives_nobody_more():
    key, auditor, creator = new_key(), Kms.of("auditor", ["AUDITOR"]), Kms.of("creator", ["KEY_ADMIN"])
    default = has(auditor.GetKeyPolicy(KeyId=key), PolicyName="default")["Policy"]
    assert json.loads(default) == json.loads(policy())
    has(KMS.ListKeyPolicies(KeyId=key), PolicyNames=["default"], Truncated=False)
    fails("NotFound", KMS.GetKeyPolicy, KeyId=key, PolicyName="other")
    KMS.PutKeyPolicy(KeyId=key, PolicyName="default", Policy=policy())
    has(KMS.GetKeyPolicy(KeyId=key), Policy=policy())
    created = creator.CreateKey(Policy=default)["KeyMetadata"]["Arn"]
    for caller in [auditor, creator]:
        for name in [key, created]:
            fails("AccessDenied", caller.Encrypt, KeyId=name, Plaintext=b"x")

    before, selfish = KMS.ListKeys(Limit=1000)["Keys"], policy(statement("Allow", "user/creator", "kms:*"))
    fails("AccessDenied", creator.PutKeyPolicy, KeyId=key, Policy=selfish)
    fails("AccessDenied", creator.CreateKey, Policy=selfish)
    assert KMS.ListKeys(Limit=1000)["Keys"] == before


def check_policy_keeps_its_text_and_binds_grpc_too():
    own_tenant = {"StringEquals": {"kms:EncryptionContext:tenant": "acme"}}
    text = policy(
        statement("Allow", "user/ingest", ["kms:Encrypt", "kms:GenerateDataKey*"], Condition=own_tenant),
        statement("Deny", "*", "kms:Decrypt", Condition={"StringEquals": {"aws:ResourceTag/frozen": "yes"}}),
    )
    key, ingest = new_key(Policy=text), Kms.of("ingest")
    has(KMS.GetKeyPolicy(KeyId=key), Policy=text)
    request = {"KeyId": key, "EncryptionContext": {"tenant": "acme"}}
    blob = ingest.Encrypt(**request, Plaintext=b"x")["CiphertextBlob"]
    ingest.GenerateDataKeyWithoutPlaintext(**request, KeySpec="AES_256")
    fails("AccessDenied", ingest.Decrypt, **request, CiphertextBlob=blob)
    fails("AccessDenied", ingest.Encrypt, KeyId=key, Plaintext=b"x")
    fails("AccessDenied", ingest.Encrypt, KeyId=key, Plaintext=b"x", DryRun=True)

    blob = encrypt(key)
    KMS.Decrypt(CiphertextBlob=blob)
    KMS.TagResource(KeyId=key, Tags=tags(frozen="yes"))
    fails("AccessDenied", KMS.Decrypt, CiphertextBlob=blob)
    cli("crypto decrypt", blob, ok=False)
    KMS.PutKeyPolicy(KeyId=key, Policy=policy())
    assert cli("crypto decrypt", blob) == b"dawn"
    fails("AccessDenied", ingest.Encrypt, **request, Plaintext=b"x")


def check_native_policy_shows_as_drift():
    key = new_key(Policy=policy())
    admin(f"access put-policy --key {new_alias(key)} --template decrypt-only --principal reader --replace")
    text = KMS.GetKeyPolicy(KeyId=key)["Policy"]
    assert "reader" in text and "kms:Decrypt" in text
    KMS.PutKeyPolicy(KeyId=key, Policy=text)


def check_deny_covers_actions_with_other_native_names():
    key = new_key()
    for denied, call, params in [
        ("TagResource", KMS.TagResource, {"KeyId": key, "Tags": tags(a="b")}),
        ("RotateKeyOnDemand", KMS.RotateKeyOnDemand, {"KeyId": key}),
        ("*ableKeyRotation", KMS.EnableKeyRotation, {"KeyId": key}),
        ("UpdateKeyDescription", KMS.UpdateKeyDescription, {"KeyId": key, "Description": "x"}),
        ("DescribeKey", KMS.ListResourceTags, {"KeyId": key}),
        ("CreateAlias", KMS.CreateAlias, {"AliasName": "alias/denied", "TargetKeyId": key}),
        ("ReEncrypt*", KMS.ReEncrypt, {"CiphertextBlob": encrypt(KEY), "DestinationKeyId": key}),
        ("eNCRYPt", encrypt, {"key": key}),
    ]:
        KMS.PutKeyPolicy(KeyId=key, Policy=policy(statement("Deny", "user/aws-app", f"kms:{denied}")))
        fails("AccessDenied", call, **params)


def check_unenforceable_policies_are_refused():
    key, deny = new_key(), statement("Deny", "user/eve", "kms:Decrypt")
    before = KMS.ListKeys(Limit=1000)["Keys"]
    for text in [
        "not JSON",
        json.dumps({"Version": "2012-10-17", "Statement": [deny]}),
        policy(deny | {"Principal": {"Service": "s3.amazonaws.com"}}),
        policy(deny | {"Principal": {"AWS": "arn:aws:iam::111122223333:user/eve"}}),
        policy(deny | {"Resource": KEY}),
        policy(deny | {"Condition": {"Bool": {"aws:MultiFactorAuthPresent": "true"}}}),
        policy(deny | {"Condition": {"StringNotEquals": {"kms:EncryptionContext:a": "${aws:username}"}}}),
        policy({"Effect": "Deny", "Principal": "*", "NotAction": "kms:Encrypt", "Resource": "*"}),
        *(
            policy(statement("Deny", "user/eve", f"kms:{action}"))
            for action in ["PutKeyPolicy", "ReEncryptTo", "ListResourceTags"]
        ),
    ]:
        fails("MalformedPolicyDocument", KMS.PutKeyPolicy, KeyId=key, Policy=text)
        fails("MalformedPolicyDocument", KMS.CreateKey, Policy=text)
    assert KMS.ListKeys(Limit=1000)["Keys"] == before


def check_second_tenant():
    has(KMS.client("sts").get_caller_identity(), Account=ACCOUNT, Arn=f"arn:aws:iam::{ACCOUNT}:user/aws-app")
    admin("instance create rival")
    rival, ours = Kms.of("rival", OWNER, "rival"), new_key()
    account = rival.client("sts").get_caller_identity()["Account"]
    theirs = has(rival.CreateKey()["KeyMetadata"], AWSAccountId=account)["Arn"]
    alias, blob = new_alias(ours), encrypt(ours)
    rival.CreateAlias(AliasName=alias, TargetKeyId=theirs)
    has(rival.Encrypt(KeyId=alias, Plaintext=b"x"), KeyId=theirs)
    has(rival.ListKeys(), Keys=[{"KeyId": theirs[-36:], "KeyArn": theirs}])
    assert account != ACCOUNT and len(rival.ListAliases()["Aliases"]) == 1
    fails("AccessDenied", rival.Decrypt, CiphertextBlob=blob)
    fails("AccessDenied", KMS.ReEncrypt, CiphertextBlob=blob, DestinationKeyId=theirs)

    # The errors reveal neither the state of another account's key, nor whether it exists.
    KMS.DisableKey(KeyId=ours)
    for call, params in [
        (rival.DescribeKey, {}),
        (rival.EnableKey, {}),
        (rival.EnableKeyRotation, {}),
        (rival.CancelKeyDeletion, {}),
        (rival.GetKeyPolicy, {}),
        (rival.GetPublicKey, {}),
        (rival.ListAliases, {}),
        (rival.Encrypt, {"Plaintext": b"x"}),
        (rival.GenerateMac, {"Message": b"x", "MacAlgorithm": "HMAC_SHA_256"}),
    ]:
        for code, name in [
            ("AccessDenied", ours),
            ("NotFound", ours[-36:]),
            ("NotFound", ours.replace(ACCOUNT, account)),
        ]:
            messages = {
                fails(code, call, KeyId=key, **params)["Error"]["Message"].replace(key, "")
                for key in [name, name[:-12] + "0" * 12]
            }
            assert len(messages) == 1, messages
    KMS.EnableKey(KeyId=ours)

    admin(f"access grant rival --role KEY_USER --key main/{alias}")
    assert "ARN" in fails("Validation", rival.Encrypt, KeyId=alias, Plaintext=b"x")["Error"]["Message"]
    admin("access set-default-instances rival --instance rival")
    has(rival.Decrypt(CiphertextBlob=blob), KeyId=ours)
    has(rival.Encrypt(KeyId=f"arn:aws:kms:us-east-1:{ACCOUNT}:{alias}", Plaintext=b"x"), KeyId=ours)
    has(metadata(alias), Arn=ours)


def records(options):
    calls = map(json.loads, admin(f"audit search {options}").splitlines())
    return [attempt for call in calls for attempt in [call, *call.get("duplicates", [])]]


def request_id(response):
    return response["ResponseMetadata"]["RequestId"]


def essence(record):
    keys = {item["key"] for item in record["resources"] if "key" in item}
    return [
        record["principal"]["name"],
        keys,
        *(record[name] for name in ["operation", "decision", "outcome"]),
    ]


def check_denials_quotas_and_audit_equal_grpc():
    admin("instance create small --keys 1 --qps 2")
    small = Kms.of("small", OWNER, "small", retries={"total_max_attempts": 1})
    admin("access issue-certificate small --out callers")
    key = small.CreateKey()["KeyMetadata"]["Arn"]
    small.CreateAlias(AliasName="alias/small", TargetKeyId=key)
    full = fails("LimitExceeded", small.CreateKey)
    cli("--as small key create", ok=False)
    allowed = small.Encrypt(KeyId=key, Plaintext=b"canary", EncryptionContext={"invoice": "4711"})
    eventually(lambda: cli("--as small crypto encrypt --key alias/small", b"x"))
    eventually(
        lambda: fails("Throttling", lambda: [small.Encrypt(KeyId=key, Plaintext=b"x") for _ in range(20)])
    )
    admin("access revoke small --role KEY_ADMIN --instance small")
    denied = fails("AccessDenied", small.DisableKey, KeyId=key)
    cli("--as small key disable alias/small", ok=False)
    access_key_id, secret = small.credential.values()
    forged = fails("InvalidSignature", Kms(access_key_id, "wrong").ListKeys)

    def audited_alike():
        found = records("--instance small")
        native = [essence(record) for record in found if record["surface"] != "https"]
        for response in [full, denied, allowed]:
            ours = next((record for record in found if record["request"] == request_id(response)), None)
            assert ours and essence(ours) in native, (ours, native)
            assert "aws-action" in str(ours) and access_key_id in str(ours), ours
        assert "invoice" in str(ours), ours
        assert request_id(forged) in str(records("--outcome UNAUTHENTICATED"))
        return str(found)

    for text in [eventually(audited_alike), *(log.read_text() for log in Path().glob("*/messages.log"))]:
        assert not any(word in text for word in ["canary", base64.b64encode(b"canary").decode(), secret])
