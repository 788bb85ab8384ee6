"""ML-DSA, ML-KEM and ECDH through the client and the CLI, checked with `cryptography`."""

from hashlib import shake_256

import pytest
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_der_private_key,
    load_der_public_key,
)


def create(kms, spec, **settings):
    key = kms.create_key(spec, **settings).key.key_id
    return key, load_der_public_key(kms.get_public_key(key).public_key_der)


def spki(private_key, encoding=Encoding.DER):
    return private_key.public_key().public_bytes(encoding, PublicFormat.SubjectPublicKeyInfo)


def mu(public, message, context=b""):
    key_hash = shake_256(public.public_bytes_raw()).digest(64)
    return shake_256(key_hash + bytes([0, len(context)]) + context + message).digest(64)


@pytest.mark.parametrize("spec", ["ML_DSA_44", "ML_DSA_65", "ML_DSA_87"])
def test_cryptography_verifies_ml_dsa_signatures(kms, spec):
    key, public = create(kms, spec)
    signature = kms.sign(key, b"yes").signature
    public.verify(signature, b"yes")
    with pytest.raises(InvalidSignature):
        public.verify(signature, b"no")
    assert kms.verify(key, b"yes", signature) and not kms.verify(key, b"no", signature)
    assert kms.verify(key, mu(public, b"yes"), signature, message_type="EXTERNAL_MU")
    assert not kms.verify(key, mu(public, b"no"), signature, message_type="EXTERNAL_MU")

    large = bytes(1 << 20)
    signed = kms.sign(key, mu(public, large, b"firmware"), message_type="EXTERNAL_MU")
    public.verify(signed.signature, large, b"firmware")


# cryptography has no ML-KEM-512. The Wycheproof tests cover it.
@pytest.mark.parametrize("spec", ["ML_KEM_768", "ML_KEM_1024"])
def test_cryptography_agrees_on_ml_kem_secrets(kms, spec):
    key, public = create(kms, spec)
    secret, ciphertext = public.encapsulate()
    received = kms.decapsulate(key, ciphertext)
    assert received.shared_secret == secret and repr(secret) not in repr(received)
    assert kms.decapsulate(key, ciphertext[::-1]).shared_secret != secret
    sent = kms.encapsulate(key)
    assert kms.decapsulate(key, sent.ciphertext).shared_secret == sent.shared_secret


@pytest.mark.parametrize("spec", ["EC_P256", "EC_P384", "EC_P521"])
def test_cryptography_agrees_on_ecdh_secrets(kms, spec):
    key, public = create(kms, spec, usage="KEY_AGREEMENT")
    peer = ec.generate_private_key(public.curve)
    assert kms.derive_shared_secret(key, spki(peer)).shared_secret == peer.exchange(ec.ECDH(), public)


@pytest.mark.parametrize("spec", ["ML_DSA_65", "ML_KEM_768"])
def test_cryptography_loads_data_key_pairs(kms, spec):
    pair = kms.generate_data_key_pair(kms.create_key("AES_256").key.key_id, spec)
    assert spki(load_der_private_key(pair.private_key_plaintext, None)) == pair.public_key_der


def test_cli_signs_mu_and_verifies_the_longest_signature(cluster, kms, tmp_path):
    key, public = create(kms, "ML_DSA_87")
    (tmp_path / "message").write_bytes(b"yes")
    (tmp_path / "mu").write_bytes(mu(public, b"yes"))
    cluster.cli(f"crypto sign --key {key} --external-mu {tmp_path}/mu --base64 -o {tmp_path}/message.sig")
    assert "valid" in cluster.cli(f"crypto verify --key {key} --base64 {tmp_path}/message")


def test_cli_writes_shared_secrets_to_private_files(cluster, kms, tmp_path):
    ciphertext, sent, received, pem, derived = (tmp_path / name for name in "abcde")
    key = kms.create_key("ML_KEM_512").key.key_id
    cluster.cli(f"crypto encapsulate --key {key} -o {ciphertext} --secret-out {sent}")
    cluster.cli(f"crypto decapsulate --key {key} {ciphertext} -o {received}")
    expected = kms.decapsulate(key, ciphertext.read_bytes()).shared_secret
    assert sent.read_bytes() == received.read_bytes() == expected

    key, public = create(kms, "EC_P256", usage="KEY_AGREEMENT")
    peer = ec.generate_private_key(public.curve)
    pem.write_bytes(b"\xef\xbb\xbf" + spki(peer, Encoding.PEM).replace(b"\n", b"\r\n"))
    cluster.cli(f"crypto derive-shared-secret --key {key} --peer {pem} -o {derived}")
    assert derived.read_bytes() == peer.exchange(ec.ECDH(), public)
    assert {file.stat().st_mode & 0o777 for file in (sent, received, derived)} == {0o600}
