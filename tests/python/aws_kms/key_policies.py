"""Key policies in the forms that AWS's console and people write."""

import json
import subprocess

from harness import KMS, Kms, encrypt, fails, has, new_alias, new_key, policy, statement, tags


def actions(names):
    return [f"kms:{name}" for name in names.split()]


def check_policy_with_administrators_users_and_grants():
    manage = actions(
        "Create* Describe* Enable* List* Put* Update* Revoke* Disable* Get* Delete* "
        "TagResource UntagResource ScheduleKeyDeletion CancelKeyDeletion RotateKeyOnDemand"
    )
    grants = actions("CreateGrant ListGrants RevokeGrant")
    text = policy(
        statement("Allow", "user/KeyAdmins", manage),
        statement("Allow", "user/Orders", actions("Encrypt Decrypt ReEncrypt* GenerateDataKey* DescribeKey")),
        statement("Allow", "user/Orders", grants, Condition={"Bool": {"kms:GrantIsForAWSResource": "true"}}),
    )
    key, manager, user = new_key(Policy=text), Kms.of("keyadmins"), Kms.of("orders")
    has(KMS.GetKeyPolicy(KeyId=key), Policy=text)
    blob = user.Encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
    has(user.Decrypt(CiphertextBlob=blob), Plaintext=b"x")
    fails("AccessDenied", user.DisableKey, KeyId=key)
    fails("AccessDenied", manager.Decrypt, CiphertextBlob=blob)
    fails("AccessDenied", manager.PutKeyPolicy, KeyId=key, Policy=policy())
    manager.TagResource(KeyId=key, Tags=tags(team="orders"))
    # An alias is a resource of the account, which a key's policy cannot give away.
    fails("AccessDenied", manager.CreateAlias, AliasName="alias/managed-orders", TargetKeyId=key)
    for call in [
        manager.EnableKeyRotation,
        manager.ListGrants,
        manager.RotateKeyOnDemand,
        manager.DisableKey,
    ]:
        call(KeyId=key)

    for command in ["get-policy", "put-policy --file - --dry-run", "put-policy --file -"]:
        line = f"twinkeep --as admin --output json access {command} --key {new_alias(key)}"
        ran = subprocess.run(line.split(), input=text, capture_output=True, text=True, check=True)
        for words in ["the caller keyadmins", "kms:PutKeyPolicy", "Statement[3].Condition"]:
            assert words in ran.stderr, ran
        assert command == "get-policy" or json.loads(ran.stdout)["warnings"]


def check_allow_that_would_be_dropped_or_names_an_unknown_role_is_refused():
    text = policy(statement("Allow", "user/web", "kms:Decrypt"))
    key, condition = new_key(Policy=text), {"StringEquals": {"kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT"}}
    for allow in [
        statement("Allow", "user/web", "kms:Decrypt", Condition=condition),
        statement("Allow", "role/ops/Admin", "kms:Decrypt"),
    ]:
        fails("MalformedPolicyDocument", KMS.PutKeyPolicy, KeyId=key, Policy=policy(allow))
        fails("MalformedPolicyDocument", KMS.CreateKey, Policy=policy(allow))
    has(KMS.GetKeyPolicy(KeyId=key), Policy=text)


def check_policy_denies_a_context_key_in_any_case():
    condition = {"StringEquals": {"kms:EncryptionContext:Tenant": "acme"}}
    key = new_key(Policy=policy(statement("Deny", "*", "kms:Decrypt", Condition=condition)))
    KMS.Decrypt(CiphertextBlob=encrypt(key))
    for name in ["Tenant", "tenant"]:
        context = {"EncryptionContext": {name: "acme"}}
        fails("AccessDenied", KMS.Decrypt, CiphertextBlob=encrypt(key, **context), **context)


def check_policy_that_locks_its_author_out_needs_the_bypass():
    text, key = policy(statement("Deny", "*", "kms:*")), new_key()
    before = KMS.ListKeys(Limit=1000)["Keys"]
    fails("MalformedPolicyDocument", KMS.CreateKey, Policy=text)
    fails("MalformedPolicyDocument", KMS.PutKeyPolicy, KeyId=key, Policy=text)
    assert KMS.ListKeys(Limit=1000)["Keys"] == before
    KMS.PutKeyPolicy(KeyId=key, Policy=policy(statement("Deny", "user/other", "kms:*")))
    KMS.PutKeyPolicy(KeyId=key, Policy=text, BypassPolicyLockoutSafetyCheck=True)

    line = ["twinkeep", "--as", "admin", "doctor"]
    doctor = subprocess.run(line, capture_output=True, text=True, check=False)
    assert "hides the key from lists" in " ".join(doctor.stdout.split()), doctor
    KMS.PutKeyPolicy(KeyId=key, Policy=policy())


def check_policy_limits():
    key = new_key()
    fails("LimitExceeded", KMS.PutKeyPolicy, KeyId=key, Policy=policy().ljust(32_769))
    fails("Validation", KMS.PutKeyPolicy, KeyId=key, Policy=policy().ljust(131_073))
    fails("Validation", KMS.GetKeyPolicy, KeyId=key, PolicyName="a" * 129)
