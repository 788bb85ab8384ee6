"""Keys, aliases, tags, rotation, import and paging."""

import hmac
import os
import re
import time

from harness import (
    ACCOUNT,
    KEY,
    KMS,
    WRAPPING,
    Kms,
    admin,
    cli,
    encrypt,
    fails,
    has,
    import_request,
    metadata,
    new_alias,
    new_key,
    tags,
)
from model import DAY

# What the Terraform provider's validators accept.
UUID = r"[a-f0-9]{8}-[a-f0-9]{4}-[1-5][a-f0-9]{3}-[ab89][a-f0-9]{3}-[a-f0-9]{12}"


def days_until(date):
    return round((date.timestamp() - time.time()) / DAY)


def check_default_key():
    created = KMS.CreateKey()["KeyMetadata"]
    key = created["KeyId"]
    has(created, AWSAccountId=ACCOUNT, Arn=f"arn:aws:kms:us-east-1:{ACCOUNT}:key/{key}", Description="")
    has(created, Enabled=True, KeyState="Enabled", KeyManager="CUSTOMER", Origin="AWS_KMS", MultiRegion=False)
    has(created, KeySpec="SYMMETRIC_DEFAULT", CustomerMasterKeySpec="SYMMETRIC_DEFAULT", DeletionDate=None)
    has(
        created,
        KeyUsage="ENCRYPT_DECRYPT",
        EncryptionAlgorithms=["SYMMETRIC_DEFAULT"],
        SigningAlgorithms=None,
    )
    assert metadata(key) == created and days_until(created["CreationDate"]) == 0
    usage = has(KMS.GetKeyLastUsage(KeyId=key), KeyId=key, KeyCreationDate=created["CreationDate"])
    assert not usage.get("KeyLastUsage")
    for description in ['<b> "é密钥" \\', "x" * 8192, ""]:
        KMS.UpdateKeyDescription(KeyId=key, Description=description)
        has(metadata(key), Description=description)


def check_a_key_has_one_arn():
    assert re.fullmatch(rf"arn:aws:kms:us-east-1:\d{{12}}:key/{UUID}", KEY)
    alias, prefix = new_alias(KEY), KEY.rsplit(":", 1)[0]
    admin("network region eu-central")
    for name in [KEY, KEY[-36:], alias, f"{prefix}:{alias}", os.environ["KEY"]]:
        has(metadata(name), Arn=KEY, KeyId=KEY[-36:])
        has(KMS.Encrypt(KeyId=name, Plaintext=b"x"), KeyId=KEY)
    has(KMS.Encrypt(KeyId=alias, Plaintext=b"x"), KeyId=KEY)
    fails("InvalidSignature", Kms(region_name="eu-central").Encrypt, KeyId=alias, Plaintext=b"x")
    missing = "1234abcd-12ab-44cd-86ef-1234567890ab"
    for name in [missing, f"{prefix}:key/{missing}", "alias/missing", "junk", KEY.replace("east", "west")]:
        fails("NotFound", KMS.DescribeKey, KeyId=name)
        fails("NotFound", encrypt, key=name)


def check_deletion():
    key = new_key()
    for days, params in [(30, {}), (7, {"PendingWindowInDays": 7})]:
        scheduled = KMS.ScheduleKeyDeletion(KeyId=key[-36:], **params)
        has(scheduled, KeyId=key, KeyState="PendingDeletion", PendingWindowInDays=days)
        assert days_until(scheduled["DeletionDate"]) == days
        has(metadata(key), DeletionDate=scheduled["DeletionDate"], Enabled=False)
        has(KMS.CancelKeyDeletion(KeyId=key[-36:]), KeyId=key)
        has(metadata(key), KeyState="Disabled", DeletionDate=None)
    cli(f"key protect {new_alias(key)}")
    assert "protect" in fails("KMSInvalidState", KMS.ScheduleKeyDeletion, KeyId=key)["Error"]["Message"]


def check_aliases():
    first, second, name = new_key(), new_key(), "alias/Team_1/a-b"
    KMS.CreateAlias(AliasName=name, TargetKeyId=first)
    for key in [first, second]:
        fails("AlreadyExists", KMS.CreateAlias, AliasName=name, TargetKeyId=key)
    KMS.UpdateAlias(AliasName=name, TargetKeyId=second)
    has(KMS.ListAliases(KeyId=first), Aliases=[], Truncated=False)
    [listed] = KMS.ListAliases(KeyId=second)["Aliases"]
    has(listed, AliasName=name, AliasArn=f"arn:aws:kms:us-east-1:{ACCOUNT}:{name}", TargetKeyId=second[-36:])
    for other_type in [new_key("HMAC_256", "GENERATE_VERIFY_MAC"), new_key("RSA_2048")]:
        fails("Validation", KMS.UpdateAlias, AliasName=name, TargetKeyId=other_type)
    KMS.DeleteAlias(AliasName=name)
    fails("NotFound", KMS.DeleteAlias, AliasName=name)
    fails("NotFound", KMS.UpdateAlias, AliasName=name, TargetKeyId=first)
    fails("InvalidAliasName", KMS.CreateAlias, AliasName="alias/aws/s3", TargetKeyId=first)
    KMS.CreateAlias(AliasName="alias/".ljust(256, "x"), TargetKeyId=first)


def check_tags():
    key = new_key(Tags=tags(a="1", b="2"))
    unusual = tags(**{"b": "", "cost center:é/_.+-@": "密钥 a=1", "k" * 128: "v" * 256})
    KMS.TagResource(KeyId=key, Tags=unusual)
    KMS.UntagResource(KeyId=key, TagKeys=["a", "absent"])
    has(KMS.ListResourceTags(KeyId=key), Tags=unusual, Truncated=False)
    fails("Tag", KMS.TagResource, KeyId=key, Tags=tags(**{"aws:reserved": "x"}))
    KMS.TagResource(KeyId=key, Tags=tags(**{f"t{number}": "" for number in range(47)}))
    fails("LimitExceeded", KMS.TagResource, KeyId=key, Tags=tags(extra=""))


def check_rotation():
    key = new_key()
    for days, params in [
        (365, {}),
        (90, {"RotationPeriodInDays": 90}),
        (2560, {"RotationPeriodInDays": 2560}),
    ]:
        KMS.EnableKeyRotation(KeyId=key, **params)
        status = has(KMS.GetKeyRotationStatus(KeyId=key), KeyRotationEnabled=True, RotationPeriodInDays=days)
        assert days_until(status["NextRotationDate"]) == days
    for change, enabled in [
        (KMS.ScheduleKeyDeletion, False),
        (KMS.CancelKeyDeletion, True),
        (KMS.EnableKey, True),
    ]:
        change(KeyId=key)
        has(KMS.GetKeyRotationStatus(KeyId=key), KeyRotationEnabled=enabled)
    KMS.DisableKeyRotation(KeyId=key)
    has(KMS.GetKeyRotationStatus(KeyId=key), KeyRotationEnabled=False, NextRotationDate=None)

    old = encrypt(key)
    has(KMS.ListKeyRotations(KeyId=key), Rotations=[])
    has(KMS.RotateKeyOnDemand(KeyId=key[-36:]), KeyId=key)
    [rotation] = KMS.ListKeyRotations(KeyId=key)["Rotations"]
    assert days_until(rotation["RotationDate"]) == 0
    listed = KMS.ListKeyRotations(KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    ids = {entry["KeyMaterialState"]: entry["KeyMaterialId"] for entry in listed}
    has(metadata(key), CurrentKeyMaterialId=ids["CURRENT"])
    has(KMS.Decrypt(CiphertextBlob=old), Plaintext=b"dawn", KeyMaterialId=ids["NON_CURRENT"])
    # AWS's clients cache a public key for ever, and cannot name a version.
    for fixed in [new_key("ECC_NIST_P256", "SIGN_VERIFY"), new_key("HMAC_256", "GENERATE_VERIFY_MAC")]:
        for call in [KMS.EnableKeyRotation, KMS.RotateKeyOnDemand]:
            fails("UnsupportedOperation", call, KeyId=fixed)
        has(KMS.ListKeyRotations(KeyId=fixed), Rotations=[])
        KMS.DisableKey(KeyId=fixed)
        fails("Disabled", KMS.RotateKeyOnDemand, KeyId=fixed)


def check_grant_lists_are_empty():
    has(KMS.ListGrants(KeyId=KEY), Grants=[], Truncated=False)
    has(KMS.ListRetirableGrants(RetiringPrincipal=f"arn:aws:iam::{ACCOUNT}:root"), Grants=[], Truncated=False)
    fails("NotFound", KMS.ListGrants, KeyId="1234abcd-12ab-44cd-86ef-1234567890ab")


def check_import():
    key, material = new_key("HMAC_256", "GENERATE_VERIFY_MAC", Origin="EXTERNAL"), os.urandom(32)
    has(metadata(key), KeyState="PendingImport", Origin="EXTERNAL")
    expiry = {"ExpirationModel": "KEY_MATERIAL_EXPIRES", "ValidTo": time.time() + 9 * DAY}
    has(KMS.ImportKeyMaterial(**import_request(key, material) | expiry), KeyId=key)
    imported = has(metadata(key), KeyState="Enabled", ExpirationModel="KEY_MATERIAL_EXPIRES")
    assert days_until(imported["ValidTo"]) == 9
    has(KMS.DeleteImportedKeyMaterial(KeyId=key), KeyId=key)
    fails("IncorrectKeyMaterial", KMS.ImportKeyMaterial, **import_request(key, os.urandom(32)))
    request = import_request(key, material)
    fails("Validation", KMS.ImportKeyMaterial, **request | {"ExpirationModel": "KEY_MATERIAL_EXPIRES"})
    fails("InvalidImportToken", KMS.ImportKeyMaterial, **request | {"ImportToken": b"junk"})
    fails("InvalidCiphertext", KMS.ImportKeyMaterial, **request | {"EncryptedKeyMaterial": bytes(256)})
    KMS.ImportKeyMaterial(**import_request(key, material))
    has(metadata(key), ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE", ValidTo=None)
    mac = KMS.GenerateMac(KeyId=key, Message=b"x", MacAlgorithm="HMAC_SHA_256")
    has(mac, Mac=hmac.digest(material, b"x", "sha256"))
    fails("UnsupportedOperation", KMS.GetParametersForImport, KeyId=KEY, **WRAPPING)
    fails("UnsupportedOperation", KMS.DeleteImportedKeyMaterial, KeyId=KEY)


def check_paging():
    key, client = new_key(Tags=tags(a="", b="", c="", d="")), KMS.client("kms")
    for _ in range(4):
        new_alias(key)
        KMS.RotateKeyOnDemand(KeyId=key)
    for method, field, params in [
        ("list_keys", "Keys", {}),
        ("list_aliases", "Aliases", {}),
        ("list_aliases", "Aliases", {"KeyId": key}),
        ("list_resource_tags", "Tags", {"KeyId": key}),
        ("list_key_rotations", "Rotations", {"KeyId": key}),
    ]:
        whole = has(getattr(client, method)(**params), Truncated=False, NextMarker=None)[field]
        assert len(whole) == 4 or not params
        for size in [1, 3]:
            pages = list(client.get_paginator(method).paginate(**params, PaginationConfig={"PageSize": size}))
            assert [item for page in pages for item in page[field]] == whole, method
            assert all(
                len(page[field]) <= size and page["Truncated"] == ("NextMarker" in page) for page in pages
            )
        fails("InvalidMarker", getattr(client, method), Marker="junk!", **params)
    assert {"KeyId": key[-36:], "KeyArn": key} in KMS.ListKeys(Limit=1000)["Keys"]
