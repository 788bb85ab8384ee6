"""Action × key state × error type, after "Key states of AWS KMS keys" in AWS's developer guide.

The rows for actions that are newer than the edition of December 2022 follow the errors that the API
reference declares. Where AWS allows two errors for a pending deletion, the table has the one that the
Terraform provider expects.
"""

import uuid
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric import ec, mlkem
from harness import (
    KEY,
    KMS,
    WRAPPING,
    encrypt,
    fails,
    has,
    import_request,
    metadata,
    new_alias,
    new_key,
    pkcs8,
    policy,
    tags,
)
from model import MODEL, REFUSED

OK, DISABLED, INVALID, UNSUPPORTED = "OK", "Disabled", "KMSInvalidState", "UnsupportedOperation"
STATES = ["Enabled", "Disabled", "PendingDeletion", "PendingImport"]
ALWAYS = [OK, OK, OK, OK]
EDIT = [OK, OK, INVALID, OK]
USE = [OK, DISABLED, INVALID, INVALID]
TABLE = {
    "CancelKeyDeletion": [INVALID, INVALID, OK, INVALID],
    "CreateAlias": EDIT,
    "Decapsulate": USE,
    "Decrypt": USE,
    "DeleteAlias": ALWAYS,
    "DeleteImportedKeyMaterial": ALWAYS,
    "DeriveSharedSecret": USE,
    "DescribeKey": ALWAYS,
    "DisableKey": [OK, OK, INVALID, INVALID],
    "DisableKeyRotation": [OK, DISABLED, INVALID, UNSUPPORTED],
    "EnableKey": [OK, OK, INVALID, INVALID],
    "EnableKeyRotation": [OK, DISABLED, INVALID, UNSUPPORTED],
    "Encapsulate": USE,
    "Encrypt": USE,
    "GenerateDataKey": USE,
    "GenerateDataKeyPair": USE,
    "GenerateDataKeyPairWithoutPlaintext": USE,
    "GenerateDataKeyWithoutPlaintext": USE,
    "GenerateMac": USE,
    "GetKeyLastUsage": ALWAYS,
    "GetKeyPolicy": ALWAYS,
    # That edition refuses imported keys. The API reference now tracks their rotations with this action.
    "GetKeyRotationStatus": ALWAYS,
    "GetParametersForImport": EDIT,
    "GetPublicKey": USE,
    "ImportKeyMaterial": EDIT,
    "ListAliases": ALWAYS,
    "ListGrants": ALWAYS,
    "ListKeyPolicies": ALWAYS,
    "ListKeyRotations": ALWAYS,
    "ListResourceTags": ALWAYS,
    "PutKeyPolicy": ALWAYS,
    "ReEncrypt from": USE,
    "ReEncrypt to": USE,
    "RotateKeyOnDemand": USE,
    "ScheduleKeyDeletion": EDIT,
    "Sign": USE,
    "TagResource": EDIT,
    "UntagResource": EDIT,
    "UpdateAlias from": ALWAYS,
    "UpdateAlias to": EDIT,
    "UpdateKeyDescription": EDIT,
    "Verify": USE,
    "VerifyMac": USE,
}
CHANGE_STATE = ["CancelKeyDeletion", "DisableKey", "EnableKey", "ScheduleKeyDeletion"]
WORDS = {
    "Disabled": "is disabled",
    "PendingDeletion": "is pending deletion",
    "PendingImport": "is pending import",
}
MATERIAL = bytes(range(32))
PRIVATE_KEYS = {
    "ECC_NIST_P256": pkcs8(ec.generate_private_key(ec.SECP256R1())),
    "ML_KEM_768": pkcs8(mlkem.MLKEM768PrivateKey.generate()),
}


def symmetric_requests(key):
    blob = encrypt(key)
    only_key = """DescribeKey DisableKeyRotation EnableKeyRotation GetKeyLastUsage GetKeyPolicy
        GetKeyRotationStatus ListAliases ListKeyPolicies ListKeyRotations ListResourceTags
        ListGrants RotateKeyOnDemand"""
    return {action: {} for action in only_key.split()} | {
        "CreateAlias": {"AliasName": f"alias/{uuid.uuid4()}", "TargetKeyId": key},
        "Decrypt": {"CiphertextBlob": blob},
        "DeleteAlias": {"AliasName": new_alias(key)},
        "Encrypt": {"Plaintext": b"x"},
        "GenerateDataKey": {"KeySpec": "AES_256"},
        "GenerateDataKeyPair": {"KeyPairSpec": "ECC_NIST_P256"},
        "GenerateDataKeyPairWithoutPlaintext": {"KeyPairSpec": "ECC_NIST_P256"},
        "GenerateDataKeyWithoutPlaintext": {"KeySpec": "AES_256"},
        "PutKeyPolicy": {"Policy": policy()},
        "ReEncrypt from": {"CiphertextBlob": blob, "DestinationKeyId": KEY},
        "ReEncrypt to": {"CiphertextBlob": encrypt(KEY), "DestinationKeyId": key},
        "TagResource": {"Tags": tags(a="b")},
        "UntagResource": {"TagKeys": ["a"]},
        "UpdateAlias from": {"AliasName": new_alias(key), "TargetKeyId": KEY},
        "UpdateAlias to": {"AliasName": new_alias(KEY), "TargetKeyId": key},
        "UpdateKeyDescription": {"Description": "x"},
    }


def import_requests(key):
    return {
        "GetParametersForImport": WRAPPING,
        "ImportKeyMaterial": import_request(key, MATERIAL),
        "DeleteImportedKeyMaterial": {},
    }


def mac_requests(key):
    request = {"Message": b"x", "MacAlgorithm": "HMAC_SHA_256"}
    return {
        "GenerateMac": request,
        "VerifyMac": request | {"Mac": KMS.GenerateMac(KeyId=key, **request)["Mac"]},
    }


def signing_requests(key):
    request = {"Message": b"x", "SigningAlgorithm": "ECDSA_SHA_256"}
    signature = KMS.Sign(KeyId=key, **request)["Signature"]
    return {"GetPublicKey": {}, "Sign": request, "Verify": request | {"Signature": signature}}


def agreement_requests(key):
    public = KMS.GetPublicKey(KeyId=key)["PublicKey"]
    return {"DeriveSharedSecret": {"KeyAgreementAlgorithm": "ECDH", "PublicKey": public}}


def encapsulation_requests(key):
    request = {"EncapsulationAlgorithm": "ML_KEM"}
    blob = KMS.Encapsulate(KeyId=key, **request)["SharedSecretCiphertextBlob"]
    return {"Encapsulate": request, "Decapsulate": request | {"SharedSecretCiphertextBlob": blob}}


def imported_key(*kind):
    key = new_key(*kind, Origin="EXTERNAL")
    KMS.ImportKeyMaterial(**import_request(key, PRIVATE_KEYS.get(metadata(key)["KeySpec"], MATERIAL)))
    return key


def cases(state):
    """Yields keys, each with requests that are valid while it is enabled."""
    create = imported_key if state == "PendingImport" else new_key
    groups = [
        (create(), symmetric_requests),
        (create("HMAC_256", "GENERATE_VERIFY_MAC"), mac_requests),
        (imported_key(), import_requests),
        (create("ECC_NIST_P256", "SIGN_VERIFY"), signing_requests),
        (create("ECC_NIST_P256", "KEY_AGREEMENT"), agreement_requests),
        (create("ML_KEM_768", "ENCAPSULATE_DECAPSULATE"), encapsulation_requests),
    ]
    yield from ((key, requests(key)) for key, requests in groups)
    origin = "EXTERNAL" if state == "PendingImport" else "AWS_KMS"
    yield from ((new_key(Origin=origin), {action: {}}) for action in CHANGE_STATE)


def run_cell(row, state, key, params):
    action, expected = row.split()[0], TABLE[row][STATES.index(state)]
    call, members = getattr(KMS, action), MODEL.operation_model(action).input_shape.members
    if "KeyId" in members:
        params = params | {"KeyId": key}
    if "DryRun" in members:
        fails("DryRunOperation" if expected == OK else expected, call, **params, DryRun=True)
    if expected == OK:
        call(**params)
        return
    message = fails(expected, call, **params)["Error"]["Message"]
    words = "is not pending deletion" if action == "CancelKeyDeletion" else WORDS[state]
    assert expected == UNSUPPORTED or words in message, message


def enter(state, key):
    if metadata(key)["KeyState"] != state:
        changes = [KMS.EnableKey, KMS.DisableKey, KMS.ScheduleKeyDeletion, KMS.DeleteImportedKeyMaterial]
        changes[STATES.index(state)](KeyId=key)
        has(metadata(key), KeyState=state, Enabled=state == "Enabled")


def run_column(state):
    """Returns the cells that differ from the table."""
    rows, wrong = set(), []
    for key, requests in cases(state):
        for row, params in requests.items():
            enter(state, key)
            rows.add(row)
            try:
                run_cell(row, state, key, params)
            except (AssertionError, ClientError) as error:
                wrong.append(f"{row}, {state}: {error}")
    assert rows == set(TABLE)
    return wrong


def check_key_state_table():
    others = {"CreateKey", "GenerateRandom", "ListKeys", "ListRetirableGrants"} | REFUSED
    assert {row.split()[0] for row in TABLE} == set(MODEL.operation_names) - others
    with ThreadPoolExecutor() as pool:
        wrong = [cell for column in pool.map(run_column, STATES) for cell in column]
    assert not wrong, "\n".join(wrong)
