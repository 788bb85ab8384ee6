"""Signs JWTs with a key that never leaves Twinkeep, and prints the JWKS that verifies them.

usage: jwt_issuer.py sign KEY SUBJECT
       jwt_issuer.py jwks KEY...

A key is EC_P256 (ES256) or RSA (RS256). To replace a key, publish both keys, and then move the alias.
"""

import base64
import json
import sys
import time

import twinkeep
from cryptography.hazmat.primitives.asymmetric import ec, rsa, utils
from cryptography.hazmat.primitives.serialization import load_der_public_key

ISSUER, AUDIENCE, LIFETIME_S = "https://auth.example.com", "shop", 300
kms = twinkeep.Client.from_context()


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwk(key: str) -> dict[str, str]:
    found = kms.get_public_key(key)
    public = load_der_public_key(found.public_key_der)
    fields = {"kid": found.key_id, "use": "sig"}
    if isinstance(public, ec.EllipticCurvePublicKey) and isinstance(public.curve, ec.SECP256R1):
        point = public.public_numbers()
        x, y = encode(point.x.to_bytes(32)), encode(point.y.to_bytes(32))
        return fields | {"alg": "ES256", "kty": "EC", "crv": "P-256", "x": x, "y": y}
    if isinstance(public, rsa.RSAPublicKey):
        numbers = public.public_numbers()
        n, e = (encode(value.to_bytes((value.bit_length() + 7) // 8)) for value in (numbers.n, numbers.e))
        return fields | {"alg": "RS256", "kty": "RSA", "n": n, "e": e}
    sys.exit(f"{key} must be an EC_P256 or RSA key")


def sign(public: dict[str, str], subject: str) -> str:
    now = int(time.time())
    header = {"typ": "JWT", "alg": public["alg"], "kid": public["kid"]}
    claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": subject, "iat": now, "exp": now + LIFETIME_S}
    text = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
    # The key's id, unlike its alias, cannot move between writing the header and signing.
    if public["alg"] == "RS256":
        # RSA keys default to PSS, which is PS256.
        signature = kms.sign(public["kid"], text.encode(), algorithm="RSASSA_PKCS1_V1_5_SHA_256").signature
    else:
        # Twinkeep returns ECDSA signatures in DER. A JWT has the two numbers side by side.
        r, s = utils.decode_dss_signature(kms.sign(public["kid"], text.encode()).signature)
        signature = r.to_bytes(32) + s.to_bytes(32)
    return f"{text}.{encode(signature)}"


match sys.argv[1:]:
    case ["sign", key, subject]:
        print(sign(jwk(key), subject))
    case ["jwks", *keys] if keys:
        # Serve this at ISSUER/.well-known/jwks.json.
        print(json.dumps({"keys": [jwk(key) for key in keys]}, indent=2))
    case _:
        sys.exit(__doc__)
