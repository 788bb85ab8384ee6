"""botocore's automatic retries, and the loss of a zone."""

import os

from botocore import xform_name
from harness import (
    ENDPOINTS,
    KEY,
    KMS,
    Kms,
    cli,
    encrypt,
    eventually,
    fails,
    has,
    import_request,
    metadata,
    new_key,
    policy,
    statement,
    tags,
)


def retried(action, meanwhile=lambda: None, **params):
    """Discards the first response as if it was lost. botocore then retries, at another node."""
    client, lost = KMS.client("kms"), []

    def route(request, **_):
        request.url = f"{ENDPOINTS[len(lost)]}/"

    def lose_first(response, **_):
        if lost or not response or response[0].status_code != 200:
            return None
        lost.append(response[1])
        meanwhile()
        return 0.001  # Seconds until the retry.

    client.meta.events.register("before-sign.kms", route)
    client.meta.events.register_first("needs-retry.kms", lose_first)
    response = getattr(client, xform_name(action))(**params)
    assert response.pop("ResponseMetadata")["RetryAttempts"] >= 1
    has(lost[0], **response)
    return response


def check_retried_changes_apply_once():
    count = len(KMS.ListKeys(Limit=1000)["Keys"])
    params = {"Tags": tags(a="b"), "Policy": policy(statement("Deny", "user/eve", "kms:Decrypt"))}
    key, other = (retried("CreateKey", **params)["KeyMetadata"]["Arn"] for _ in range(2))
    assert key != other and len(KMS.ListKeys(Limit=1000)["Keys"]) == count + 2
    retried("RotateKeyOnDemand", KeyId=key)
    assert len(KMS.ListKeyRotations(KeyId=key)["Rotations"]) == 1
    retried("CreateAlias", AliasName="alias/retried", TargetKeyId=key)
    retried("UpdateAlias", AliasName="alias/retried", TargetKeyId=other)
    retried("DeleteAlias", AliasName="alias/retried")
    retried("ScheduleKeyDeletion", KeyId=key)
    retried("CancelKeyDeletion", KeyId=key)
    has(metadata(key), KeyState="Disabled")


def check_retried_import():
    key = new_key(Origin="EXTERNAL")
    for _ in range(2):
        request = import_request(key, os.urandom(32)) | {"ImportType": "NEW_KEY_MATERIAL"}
        retried("ImportKeyMaterial", **request)
        fails("InvalidImportToken", KMS.ImportKeyMaterial, **request)
    retried("RotateKeyOnDemand", KeyId=key)
    has(metadata(key), KeyState="Enabled")
    retried("DeleteImportedKeyMaterial", KeyId=key)


def check_late_retry_does_not_undo_a_revocation():
    key, generous = new_key(), policy(statement("Allow", "user/eve", "kms:Decrypt"))
    retried("PutKeyPolicy", lambda: KMS.PutKeyPolicy(KeyId=key, Policy=policy()), KeyId=key, Policy=generous)
    has(KMS.GetKeyPolicy(KeyId=key), Policy=policy())
    KMS.DisableKey(KeyId=key)
    retried("EnableKey", lambda: KMS.DisableKey(KeyId=key), KeyId=key)
    has(metadata(key), KeyState="Disabled")


def check_loss_of_a_zone_and_then_of_the_quorum():
    blob, survivor = encrypt(KEY), KMS.client("kms", ENDPOINTS[1])
    key = retried("CreateKey", lambda: cli("dev kill-zone a"))["KeyMetadata"]["Arn"]
    has(survivor.decrypt(CiphertextBlob=blob), Plaintext=b"dawn")
    has(survivor.encrypt(KeyId=key, Plaintext=b"x"), KeyId=key)

    # Without a leader, the node cannot know that a key does not exist.
    isolated = Kms(retries={"total_max_attempts": 1}).client("kms", ENDPOINTS[1])
    cli("dev kill-node w")
    eventually(lambda: fails("KMSInternal", isolated.describe_key, KeyId="alias/created-elsewhere"))
    has(isolated.encrypt(KeyId=KEY, Plaintext=b"x"), KeyId=KEY)
