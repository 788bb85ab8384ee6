"""Imports of key pairs and long HMAC keys, and the rotation of imported keys."""

import hmac
import os
import time

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_der_public_key
from harness import (
    KMS,
    OAEP_SHA_1,
    WRAPPING,
    encrypt,
    eventually,
    fails,
    has,
    import_request,
    metadata,
    new_key,
    pkcs8,
)
from model import DAY

AES = "RSA_AES_KEY_WRAP_SHA_256"
NEW = {"ImportType": "NEW_KEY_MATERIAL"}


def imported_pair(spec, usage, private, algorithm):
    key = new_key(spec, usage, Origin="EXTERNAL")
    fails("KMSInvalidState", KMS.GetPublicKey, KeyId=key)
    has(KMS.ImportKeyMaterial(**import_request(key, pkcs8(private), algorithm)), KeyMaterialId=None)
    for _ in range(2):  # Each zone has seen the key without a public key.
        assert load_der_public_key(KMS.GetPublicKey(KeyId=key)["PublicKey"]) == private.public_key()
    return key


def check_import_of_signing_keys():
    p256, edwards = ec.generate_private_key(ec.SECP256R1()), ed25519.Ed25519PrivateKey.generate()
    for spec, private, wrapping, algorithm, scheme in [
        ("ECC_NIST_EDWARDS25519", edwards, "RSA_AES_KEY_WRAP_SHA_1", "ED25519_SHA_512", []),
        ("ECC_NIST_P256", p256, "RSAES_OAEP_SHA_1", "ECDSA_SHA_256", [ec.ECDSA(hashes.SHA256())]),
    ]:
        key = imported_pair(spec, "SIGN_VERIFY", private, wrapping)
        signature = KMS.Sign(KeyId=key, Message=b"x", SigningAlgorithm=algorithm)["Signature"]
        private.public_key().verify(signature, b"x", *scheme)
    KMS.DeleteImportedKeyMaterial(KeyId=key)
    other = import_request(key, pkcs8(ec.generate_private_key(ec.SECP256R1())))
    fails("UnsupportedOperation", KMS.ImportKeyMaterial, **other | NEW)
    fails("IncorrectKeyMaterial", KMS.ImportKeyMaterial, **other)
    fails("InvalidCiphertext", KMS.ImportKeyMaterial, **import_request(key, pkcs8(edwards)))
    KMS.ImportKeyMaterial(**import_request(key, pkcs8(p256)))
    KMS.Verify(KeyId=key, Message=b"x", SigningAlgorithm=algorithm, Signature=signature)


def check_imported_rsa_key_decrypts_sha_1():
    private = rsa.generate_private_key(65537, 2048)
    key = imported_pair("RSA_2048", "ENCRYPT_DECRYPT", private, AES)
    fails("UnsupportedOperation", KMS.GetParametersForImport, KeyId=key, **WRAPPING)
    named, longest = {"KeyId": key, "EncryptionAlgorithm": "RSAES_OAEP_SHA_1"}, os.urandom(214)
    blob = private.public_key().encrypt(longest, OAEP_SHA_1)
    has(KMS.Decrypt(CiphertextBlob=blob, **named), Plaintext=longest, **named)
    assert private.decrypt(KMS.Encrypt(Plaintext=longest, **named)["CiphertextBlob"], OAEP_SHA_1) == longest
    fails("Validation", KMS.Encrypt, Plaintext=bytes(215), **named)


def check_import_of_long_hmac_keys():
    for bits, length, wrong in [(224, 28, 27), (256, 128, 129), (384, 49, 47)]:
        key, material = new_key(f"HMAC_{bits}", "GENERATE_VERIFY_MAC", Origin="EXTERNAL"), os.urandom(length)
        fails("InvalidCiphertext", KMS.ImportKeyMaterial, **import_request(key, bytes(wrong)))
        KMS.ImportKeyMaterial(**import_request(key, material))
        mac = KMS.GenerateMac(KeyId=key, Message=b"x", MacAlgorithm=f"HMAC_SHA_{bits}")
        has(mac, Mac=hmac.digest(material, b"x", f"sha{bits}"))


def check_rotation_of_an_imported_key():
    key, (old, mistake, new) = new_key(Origin="EXTERNAL"), (os.urandom(32) for _ in range(3))

    def put(material, **params):
        return KMS.ImportKeyMaterial(**import_request(key, material, AES) | params)["KeyMaterialId"]

    def listed():
        entries = KMS.ListKeyRotations(KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
        return [(one["KeyMaterialId"], one["KeyMaterialState"], one["ImportState"]) for one in entries]

    first = put(old, **NEW)
    fails("KMSInvalidState", KMS.RotateKeyOnDemand, KeyId=key)
    fails("IncorrectKeyMaterial", put, material=new)
    KMS.DeleteImportedKeyMaterial(KeyId=key, KeyMaterialId=put(mistake, **NEW))
    second = put(new, **NEW, ExpirationModel="KEY_MATERIAL_EXPIRES", ValidTo=time.time() + DAY)
    assert listed() == [(first, "CURRENT", "IMPORTED"), (second, "PENDING_ROTATION", "IMPORTED")]
    has(metadata(key), CurrentKeyMaterialId=first, ValidTo=None)
    blobs = {first: encrypt(key)}

    KMS.RotateKeyOnDemand(KeyId=key)
    [rotation] = KMS.ListKeyRotations(KeyId=key)["Rotations"]
    has(rotation, KeyMaterialId=second, RotationType="ON_DEMAND")
    has(metadata(key), CurrentKeyMaterialId=second, Origin="EXTERNAL", ValidTo=rotation["ValidTo"])
    # A node encrypts under the new version once it knows that both zones have it.
    request = {"KeyId": key, "NumberOfBytes": 1}
    blobs[second] = eventually(lambda: has(KMS.GenerateDataKey(**request), KeyMaterialId=second))[
        "CiphertextBlob"
    ]

    has(KMS.DeleteImportedKeyMaterial(KeyId=key), KeyMaterialId=second)
    assert listed() == [(first, "NON_CURRENT", "IMPORTED"), (second, "CURRENT", "PENDING_IMPORT")]
    assert put(old) == first
    has(metadata(key), KeyState="PendingImport")
    assert put(new, KeyMaterialId=second) == second
    for material_id, blob in blobs.items():
        has(KMS.Decrypt(CiphertextBlob=blob), KeyMaterialId=material_id)


def check_pending_deletion_does_not_list_deleted_material_as_imported():
    key = new_key(Origin="EXTERNAL")
    KMS.ImportKeyMaterial(**import_request(key, os.urandom(32)))
    KMS.DeleteImportedKeyMaterial(KeyId=key)
    KMS.ScheduleKeyDeletion(KeyId=key)
    [entry] = KMS.ListKeyRotations(KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    has(entry, KeyMaterialState="CURRENT", ImportState=None, ExpirationModel=None)


def check_current_material_id_outlives_the_material():
    key, unused = new_key(Origin="EXTERNAL"), new_key(Origin="EXTERNAL")
    has(metadata(key), CurrentKeyMaterialId=None)
    material = KMS.ImportKeyMaterial(**import_request(key, os.urandom(32)))["KeyMaterialId"]
    KMS.DeleteImportedKeyMaterial(KeyId=key)
    has(metadata(key), KeyState="PendingImport", CurrentKeyMaterialId=material)
    KMS.ScheduleKeyDeletion(KeyId=unused)
    has(metadata(unused), CurrentKeyMaterialId=None)
