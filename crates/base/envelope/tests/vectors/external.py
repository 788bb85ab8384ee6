#!/usr/bin/env python3
"""Writes external.json: ciphertexts of suite 0x20, made from docs/reference/formats.md alone.

python3 external.py > external.json
"""

import hashlib
import hmac
import json
import struct

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

INPUTS = {
    "inner_key": bytes(range(0x00, 0x20)),
    "external_key": bytes(range(0x20, 0x40)),
    "share": bytes(range(0x40, 0x60)),
    "key_id": bytes(range(0xA0, 0xB0)),
    "salt": bytes(range(0xB0, 0xC0)),
    "iv": bytes(range(0xC0, 0xCC)),
}


def kdf(parent, label, context, length):
    fixed = label + b"\0" + context + struct.pack(">I", length * 8)
    counters = (struct.pack(">I", n + 1) for n in range(length // 32))
    return b"".join(hmac.digest(parent, counter + fixed, "sha256") for counter in counters)


def message(metadata, proxy_iv, aad, plaintext):
    header = b"\xcb\x01\x20\x00" + INPUTS["key_id"] + struct.pack(">I", 1)
    wrapped = AESGCM(INPUTS["external_key"]).encrypt(proxy_iv, INPUTS["share"], header)
    front = header + bytes([len(metadata), len(proxy_iv)]) + metadata + proxy_iv + wrapped
    data_key = kdf(INPUTS["inner_key"], b"kms-external-v1", front + INPUTS["share"], 32)
    context = b"\x02" + struct.pack(">I", len(aad)) + aad if aad else b"\x00"
    h = hashlib.sha256(context).digest()
    derived = kdf(data_key, b"kms-ciphertext-v1", header + INPUTS["salt"] + h, 64)
    middle = INPUTS["salt"] + derived[32:]
    sealed = AESGCM(derived[:32]).encrypt(INPUTS["iv"], plaintext, header + middle + h)
    fields = {"metadata": metadata, "proxy_iv": proxy_iv, "wrapped": wrapped, "aad": aad}
    fields |= {"plaintext": plaintext, "blob": front + middle + INPUTS["iv"] + sealed}
    return {name: value.hex() for name, value in fields.items()}


MESSAGES = [
    message(b"", bytes(range(12)), b"", b""),
    message(b"twenty bytes of data", bytes(range(16)), b"tenant", b"attack at dawn"),
]
vectors = {name: value.hex() for name, value in INPUTS.items()} | {"messages": MESSAGES}
print(json.dumps(vectors, indent=2))
