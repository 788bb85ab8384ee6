"""Cryptographic actions, checked with `cryptography` and the native API."""

import hashlib
import os

import aws_encryption_sdk
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_der_private_key,
    load_der_public_key,
)
from harness import KEY, KMS, OAEP, cli, encrypt, fails, has, metadata, new_key

CONTEXT = {"tenant": "acme", "é": "密钥", "empty": ""}
MESSAGE = os.urandom(4096)


def spki(private):
    return private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def flipped(data):
    return data[:-1] + bytes([data[-1] ^ 1])


def key_pair(spec, usage, **algorithms):
    """Creates a key, and returns its ARN and its public key in DER."""
    key = new_key(spec, usage)
    expected = {"KeySpec": spec, "KeyUsage": usage, **algorithms}
    has(metadata(key), **expected)
    return key, has(KMS.GetPublicKey(KeyId=key[-36:]), KeyId=key, **expected)["PublicKey"]


def check_encryption():
    other, expected = new_key(), {"KeyId": KEY, "EncryptionAlgorithm": "SYMMETRIC_DEFAULT"}
    blob = has(KMS.Encrypt(KeyId=KEY, Plaintext=MESSAGE, EncryptionContext=CONTEXT), **expected)[
        "CiphertextBlob"
    ]
    request = {"CiphertextBlob": blob, "EncryptionContext": dict(reversed(CONTEXT.items()))}
    has(KMS.Decrypt(**request), Plaintext=MESSAGE, **expected)
    has(KMS.Decrypt(**request, **expected), Plaintext=MESSAGE)
    fails("IncorrectKey", KMS.Decrypt, **request, KeyId=other)
    fails("InvalidCiphertext", KMS.Decrypt, CiphertextBlob=blob)
    for damaged in [flipped(blob), blob[:30], b"junk"]:
        fails("InvalidCiphertext", KMS.Decrypt, **request | {"CiphertextBlob": damaged})

    request = {"CiphertextBlob": blob, "SourceEncryptionContext": CONTEXT, "DestinationKeyId": other}
    fails("IncorrectKey", KMS.ReEncrypt, **request, SourceKeyId=other)
    moved = has(
        KMS.ReEncrypt(**request, DestinationEncryptionContext={"a": "b"}), KeyId=other, SourceKeyId=KEY
    )
    decrypted = KMS.Decrypt(CiphertextBlob=moved["CiphertextBlob"], EncryptionContext={"a": "b"})
    has(decrypted, Plaintext=MESSAGE, KeyId=other)


def check_ciphertexts_cross_to_and_from_grpc():
    context = " ".join(f"--encryption-context {name}={value}" for name, value in CONTEXT.items())
    assert cli(f"crypto decrypt {context}", encrypt(KEY, EncryptionContext=CONTEXT)) == b"dawn"
    blob = cli(f"crypto encrypt --key {os.environ['KEY']} {context}", MESSAGE)
    has(KMS.Decrypt(CiphertextBlob=blob, EncryptionContext=CONTEXT), Plaintext=MESSAGE, KeyId=KEY)


def check_rsa_encryption():
    algorithm = "RSAES_OAEP_SHA_256"
    key, public = key_pair("RSA_2048", "ENCRYPT_DECRYPT", EncryptionAlgorithms=[algorithm])
    named = {"KeyId": key, "EncryptionAlgorithm": algorithm}
    moved = KMS.ReEncrypt(
        CiphertextBlob=encrypt(KEY), DestinationKeyId=key, DestinationEncryptionAlgorithm=algorithm
    )
    outside = load_der_public_key(public).encrypt(b"dawn", OAEP)
    for blob in [outside, encrypt(key, EncryptionAlgorithm=algorithm), moved["CiphertextBlob"]]:
        has(KMS.Decrypt(CiphertextBlob=blob, **named), Plaintext=b"dawn", **named)
    back = KMS.ReEncrypt(
        CiphertextBlob=outside, SourceKeyId=key, SourceEncryptionAlgorithm=algorithm, DestinationKeyId=KEY
    )
    has(KMS.Decrypt(CiphertextBlob=back["CiphertextBlob"]), Plaintext=b"dawn")
    fails("InvalidCiphertext", KMS.Decrypt, CiphertextBlob=flipped(outside), **named)
    fails("Validation", KMS.Encrypt, Plaintext=bytes(191), **named)
    fails("Validation", KMS.Encrypt, Plaintext=b"x", EncryptionContext=CONTEXT, **named)
    fails("InvalidKeyUsage", encrypt, key=key)
    fails("InvalidKeyUsage", encrypt, key=KEY, EncryptionAlgorithm=algorithm)
    fails("InvalidKeyUsage", KMS.GenerateDataKey, KeyId=key, KeySpec="AES_256")
    fails("InvalidKeyUsage", KMS.GenerateDataKeyPair, KeyId=key, KeyPairSpec="ECC_NIST_P256")


def check_data_keys():
    common = {"KeyId": KEY, "EncryptionContext": CONTEXT}

    def decrypt(response, field):
        return KMS.Decrypt(CiphertextBlob=has(response, KeyId=KEY)[field], **common)["Plaintext"]

    sizes = [(size, {"KeySpec": f"AES_{size * 8}"}) for size in [16, 32]]
    for size, params in sizes + [(size, {"NumberOfBytes": size}) for size in [1, 1024]]:
        data_key = KMS.GenerateDataKey(**common, **params)
        assert (
            decrypt(data_key, "CiphertextBlob") == data_key["Plaintext"]
            and len(data_key["Plaintext"]) == size
        )
        assert len(decrypt(KMS.GenerateDataKeyWithoutPlaintext(**common, **params), "CiphertextBlob")) == size
        assert len(KMS.GenerateRandom(NumberOfBytes=size)["Plaintext"]) == size
    for spec in [
        "RSA_2048",
        "ECC_NIST_P384",
        "ECC_SECG_P256K1",
        "ECC_NIST_EDWARDS25519",
        "ML_DSA_65",
        "ML_KEM_768",
    ]:
        for call in [KMS.GenerateDataKeyPairWithoutPlaintext, KMS.GenerateDataKeyPair]:
            pair = call(**common, KeyPairSpec=spec)
            private = decrypt(pair, "PrivateKeyCiphertextBlob")
            has(pair, KeyPairSpec=spec, PublicKey=spki(load_der_private_key(private, None)))
        has(pair, PrivateKeyPlaintext=private)


def signing_inputs(algorithm, public):
    """Returns the message in each of its forms, and the further arguments of `cryptography`'s `verify`."""
    if algorithm.startswith("ED25519"):
        return {"RAW": MESSAGE}, []
    if algorithm.startswith("ML_DSA"):
        prefix = hashlib.shake_256(public.public_bytes_raw()).digest(64) + bytes(2)
        return {"RAW": MESSAGE, "EXTERNAL_MU": hashlib.shake_256(prefix + MESSAGE).digest(64)}, []
    sha = getattr(hashes, f"SHA{algorithm[-3:]}")()
    forms = {"RAW": MESSAGE, "DIGEST": hashlib.new(sha.name, MESSAGE).digest()}
    if algorithm.startswith("ECDSA"):
        return forms, [ec.ECDSA(sha)]
    return forms, [
        padding.PSS(padding.MGF1(sha), sha.digest_size) if "PSS" in algorithm else padding.PKCS1v15(),
        sha,
    ]


def check_signatures():
    # The order is AWS's. cosign uses the first algorithm.
    for spec, algorithms in {
        "RSA_2048": [
            f"RSASSA_{scheme}_SHA_{bits}" for scheme in ["PKCS1_V1_5", "PSS"] for bits in [256, 384, 512]
        ],
        "ECC_NIST_P256": ["ECDSA_SHA_256"],
        "ECC_NIST_P384": ["ECDSA_SHA_384"],
        "ECC_NIST_P521": ["ECDSA_SHA_512"],
        "ECC_SECG_P256K1": ["ECDSA_SHA_256"],
        "ECC_NIST_EDWARDS25519": ["ED25519_SHA_512"],
        **{f"ML_DSA_{level}": ["ML_DSA_SHAKE_256"] for level in [44, 65, 87]},
    }.items():
        key, der = key_pair(spec, "SIGN_VERIFY", SigningAlgorithms=algorithms)
        public = load_der_public_key(der)
        for algorithm in algorithms:
            named = {"KeyId": key, "SigningAlgorithm": algorithm}
            forms, arguments = signing_inputs(algorithm, public)
            for form, message in forms.items():
                request = {"Message": message, "MessageType": form, **named}
                signature = has(KMS.Sign(**request), **named)["Signature"]
                public.verify(signature, MESSAGE, *arguments)
                has(KMS.Verify(**request, Signature=signature), SignatureValid=True, **named)
                fails("KMSInvalidSignature", KMS.Verify, **request, Signature=flipped(signature))
        fails("KMSInvalidSignature", KMS.Verify, **request, Signature=b"junk")
        fails("Validation", KMS.Sign, Message=b"short", MessageType="DIGEST", **named)
        other = "ECDSA_SHA_256" if "P384" in spec else "ECDSA_SHA_384"
        fails("InvalidKeyUsage", KMS.Sign, KeyId=key, Message=b"x", SigningAlgorithm=other)
        fails("InvalidKeyUsage", encrypt, key=key)
    fails("UnsupportedOperation", KMS.GetPublicKey, KeyId=KEY)


def check_macs():
    for bits, other in [(224, 256), (256, 384), (384, 512), (512, 256)]:
        key = new_key(f"HMAC_{bits}", "GENERATE_VERIFY_MAC")
        named = {"KeyId": key, "MacAlgorithm": f"HMAC_SHA_{bits}"}
        has(metadata(key), MacAlgorithms=[named["MacAlgorithm"]])
        mac = has(KMS.GenerateMac(Message=MESSAGE, **named), **named)["Mac"]
        assert len(mac) * 8 == bits
        has(KMS.VerifyMac(Message=MESSAGE, Mac=mac, **named), MacValid=True, **named)
        for wrong in [flipped(mac), mac[:16], mac * 3]:
            fails("KMSInvalidMac", KMS.VerifyMac, Message=MESSAGE, Mac=wrong, **named)
        mismatch = {"KeyId": key, "Message": MESSAGE, "MacAlgorithm": f"HMAC_SHA_{other}"}
        fails("InvalidKeyUsage", KMS.GenerateMac, **mismatch)
        fails("InvalidKeyUsage", KMS.VerifyMac, **mismatch, Mac=mac)
    fails("InvalidKeyUsage", KMS.GenerateMac, KeyId=KEY, Message=b"x", MacAlgorithm="HMAC_SHA_256")


def check_key_agreement():
    for curve in [ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1()]:
        key, public = key_pair(
            f"ECC_NIST_P{curve.key_size}", "KEY_AGREEMENT", KeyAgreementAlgorithms=["ECDH"]
        )
        peer, named = ec.generate_private_key(curve), {"KeyId": key, "KeyAgreementAlgorithm": "ECDH"}
        secret = peer.exchange(ec.ECDH(), load_der_public_key(public))
        has(
            KMS.DeriveSharedSecret(PublicKey=spki(peer), **named),
            SharedSecret=secret,
            KeyOrigin="AWS_KMS",
            **named,
        )
        fails("Validation", KMS.DeriveSharedSecret, PublicKey=flipped(spki(peer)), **named)


def check_encapsulation():
    for level in [512, 768, 1024]:
        key, public = key_pair(
            f"ML_KEM_{level}", "ENCAPSULATE_DECAPSULATE", EncapsulationAlgorithms=["ML_KEM"]
        )
        named = {"KeyId": key, "EncapsulationAlgorithm": "ML_KEM"}
        ours = has(KMS.Encapsulate(**named), **named)
        pairs = [(ours["SharedSecret"], ours["SharedSecretCiphertextBlob"])]
        if level != 512:  # `cryptography` lacks this size.
            pairs.append(load_der_public_key(public).encapsulate())
        for secret, blob in pairs:
            has(KMS.Decapsulate(SharedSecretCiphertextBlob=blob, **named), SharedSecret=secret, **named)
        assert KMS.Decapsulate(SharedSecretCiphertextBlob=flipped(blob), **named)["SharedSecret"] != secret
        fails("InvalidCiphertext", KMS.Decapsulate, SharedSecretCiphertextBlob=blob[1:], **named)


def check_encryption_sdk_falls_back_to_its_second_key():
    keys, client = [new_key(), new_key()], aws_encryption_sdk.EncryptionSDKClient()
    strict = aws_encryption_sdk.StrictAwsKmsMasterKeyProvider(key_ids=keys)
    message, _ = client.encrypt(source=MESSAGE * 9, key_provider=strict, encryption_context=CONTEXT)
    KMS.DisableKey(KeyId=keys[0])
    KMS.RotateKeyOnDemand(KeyId=keys[1])
    for provider in [strict, aws_encryption_sdk.DiscoveryAwsKmsMasterKeyProvider()]:
        assert client.decrypt(source=message, key_provider=provider)[0] == MESSAGE * 9
