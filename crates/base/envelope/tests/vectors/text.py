#!/usr/bin/env python3
"""Writes text.json: ciphertexts with the text flag, made from docs/reference/formats.md alone.

python3 text.py > text.json
"""

import hashlib
import hmac
import json
import struct

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

INPUTS = {
    "key": bytes(range(0x00, 0x20)),
    "key_id": bytes(range(0xA0, 0xB0)),
    "salt": bytes(range(0xB0, 0xC0)),
    "iv": bytes(range(0xC0, 0xCC)),
}


def message(pairs: list[tuple[str, str]], text: str) -> dict[str, object]:
    parts = b"".join(struct.pack(">H", len(part)) + part.encode() for pair in pairs for part in pair)
    context = b"\x01" + struct.pack(">H", len(pairs)) + parts if pairs else b"\x00"
    h = hashlib.sha256(b"\x04" + context).digest()
    front = b"\xcb\x01\x01\x00" + INPUTS["key_id"] + struct.pack(">I", 1) + INPUTS["salt"]
    fixed = b"kms-ciphertext-v1\0" + front + h + struct.pack(">I", 512)
    key, commitment = (hmac.digest(INPUTS["key"], struct.pack(">I", n) + fixed, "sha256") for n in (1, 2))
    sealed = AESGCM(key).encrypt(INPUTS["iv"], text.encode(), front + commitment + h)
    blob = front[:3] + b"\x01" + front[4:] + commitment + INPUTS["iv"] + sealed
    return {"pairs": pairs, "text": text, "blob": blob.hex()}


MESSAGES = [message([], "db.password=hunter2"), message([("tenant", "acme")], "pass\r\nword\n")]
print(json.dumps({**{name: value.hex() for name, value in INPUTS.items()}, "messages": MESSAGES}, indent=2))
