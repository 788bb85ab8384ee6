"""Prints vault_transit.json: throwaway keys of a real Vault, and its output under them.

Needs VAULT_ADDR and VAULT_TOKEN of an empty development server.
"""

import base64
import json
import os
import urllib.request
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]
ED25519_PKCS8_PREFIX = bytes.fromhex("302e020100300506032b657004220420")
MESSAGE, CONTEXT, AAD = "bWVzc2FnZQ==", "dGVuYW50", "YWFk"
SPECS = {
    "aes256-gcm96": "AES_256",
    "aes128-gcm96": "AES_256",
    "chacha20-poly1305": "AES_256",
    "ed25519": "ED25519",
    "ecdsa-p256": "EC_P256",
    "ecdsa-p384": "EC_P384",
    "ecdsa-p521": "EC_P521",
    "rsa-2048": "RSA_2048",
    "hmac": "HMAC_256",
}
CIPHERS = {"aes128-gcm96": "AES_128_GCM", "chacha20-poly1305": "CHACHA20_POLY1305"}


def vault(path: str, **body: object) -> Json:
    request = urllib.request.Request(
        f"{os.environ['VAULT_ADDR']}/v1/{path}",
        json.dumps(body).encode() if body else None,
        {"X-Vault-Token": os.environ["VAULT_TOKEN"]},
    )
    with urllib.request.urlopen(request) as response:
        return dict(json.loads(response.read() or "{}").get("data", {}))


def material(name: str, spec: str) -> str:
    if spec == "HMAC_256":
        return ""
    kind = "encryption" if spec == "AES_256" else "signing"
    text = vault(f"transit/export/{kind}-key/{name}")["keys"]["1"]
    if spec == "ED25519":
        return base64.b64encode(ED25519_PKCS8_PREFIX + base64.b64decode(text)[:32]).decode()
    return "".join(line for line in text.splitlines() if not line.startswith("-"))


def signature_variants(spec: str) -> Iterator[tuple[Json, Json]]:
    """Yields Vault's parameters with the fields of a matching VerifyRequest."""
    if spec == "ED25519":
        yield {}, {}
    for bits in (256, 384, 512):
        hashed = {"hash_algorithm": f"sha2-{bits}"}
        if spec.startswith("EC_"):
            yield hashed, {"algorithm": f"ALGORITHM_ECDSA_SHA_{bits}"}
        if spec.startswith("RSA_"):
            yield hashed, {"algorithm": f"ALGORITHM_RSASSA_PSS_SHA_{bits}"}
    if spec.startswith("RSA_"):
        yield {"salt_length": "hash"}, {}
        yield {"salt_length": "20"}, {"pssSaltLength": 20}
        yield {"signature_algorithm": "pkcs1v15"}, {"algorithm": "ALGORITHM_RSASSA_PKCS1_V1_5_SHA_256"}


def requests(name: str, spec: str) -> Iterator[tuple[str, Json]]:
    def output(path: str, field: str, **body: object) -> str:
        return str(vault(f"transit/{path}/{name}", **body)[field]).removeprefix("vault:v1:")

    derivation = {"derivationContext": CONTEXT}
    for bits in (224, 256, 384, 512) if spec == "HMAC_256" else (256,):
        mac = output("hmac", "hmac", input=MESSAGE, algorithm=f"sha2-{bits}")
        yield "VerifyMac", {"mac": mac, "algorithm": f"ALGORITHM_HMAC_SHA_{bits}"}
    for aad in {"AES_256": ["", AAD], "RSA_2048": [""]}.get(spec, []):
        blob = output("encrypt", "ciphertext", plaintext=MESSAGE, context=CONTEXT, associated_data=aad)
        yield "Decrypt", {"ciphertext": blob, "aad": aad, **derivation}
    for parameters, fields in signature_variants(spec):
        signature = output("sign", "signature", input=MESSAGE, context=CONTEXT, **parameters)
        yield "Verify", {"signature": signature, **fields, **derivation}


def keys() -> Iterator[Json]:
    for kind, spec in SPECS.items():
        for derived in (False, True) if spec in ("AES_256", "ED25519") else (False,):
            name, size = kind + "-derived" * derived, 100 if kind == "hmac" else 0
            vault(f"transit/keys/{name}", type=kind, derived=derived, exportable=True, key_size=size)
            cipher = "TRANSIT_CIPHER_" + CIPHERS.get(kind, "UNSPECIFIED")
            yield {
                "name": name,
                "spec": f"KEY_SPEC_{spec}",
                "transit": {"derived": derived, "cipher": cipher},
                "material": material(name, spec),
                "hmacKey": vault(f"transit/export/hmac-key/{name}")["keys"]["1"],
                "requests": list(requests(name, spec)),
            }


if __name__ == "__main__":
    vault("sys/mounts/transit", type="transit")
    print("[\n" + ",\n".join(json.dumps(key) for key in keys()) + "\n]")
