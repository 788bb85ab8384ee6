#!/usr/bin/env python3
"""Writes clients.json: files and messages that every client must reject, and messages with pairs.

python3 clients.py > clients.json
"""

import contextlib
import io
import json
import runpy
import struct
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

ABOUT = (
    "Made by clients.py, with the keys of file.json and message.json. Bytes in hex. A damaged file is the "
    "concatenation of its `parts`: hex, or [start, end] of the file that `base` names in file.json. A reader "
    "releases the first `released_bytes` of the plaintext and then fails with `error`. A message's context "
    "is `pairs` if present, and otherwise the raw bytes of `context`."
)


def load(name: str) -> dict[str, Any]:
    with contextlib.redirect_stdout(io.StringIO()):
        return runpy.run_path(str(Path(__file__).with_name(name)))


FILE, MESSAGE = load("file.py"), load("message.py")
BASE = "three chunks and a piece"
CHUNK = 1 << 16
DERIVED, SEALED = FILE["seal"](16, FILE["metadata"](**FILE["REPORT"]), FILE["plaintext"](3 * CHUNK + 1000))
END = len(SEALED)
METADATA_AT = 78 + len(FILE["WRAPPED_KEY"])
Part = list[int] | str


def at(chunk: int) -> int:
    return METADATA_AT + 304 + chunk * (CHUNK + 16)


def put(offset: int, data: bytes) -> list[Part]:
    return [[0, offset], data.hex(), [offset + len(data), END]]


def flip(offset: int) -> list[Part]:
    return put(offset, bytes([SEALED[offset] ^ 1]))


def authentic(number: int, kind: int, data: bytes) -> bytes:
    return AESGCM(DERIVED[:32]).encrypt(FILE["nonce"](number, kind), data, None)


def with_metadata(fields: bytes) -> list[Part]:
    return put(METADATA_AT, authentic(0, 2, fields.ljust(288, b"\0")))


# The name, the parts, the number of chunks that are released, and the error.
FILES: list[tuple[str, list[Part], int, str]] = [
    ("no bytes", [], 0, "magic"),
    ("another magic", flip(0), 0, "magic"),
    ("cut within the magic", [[0, 4]], 0, "short_header"),
    ("cut within the salt", [[0, 30]], 0, "short_header"),
    ("cut within the metadata", [[0, at(0) - 1]], 0, "short_header"),
    ("version 2", put(8, b"\2"), 0, "version"),
    ("suite 2", put(9, b"\2"), 0, "suite"),
    ("chunks too small", put(10, b"\x0f"), 0, "chunk_size"),
    ("chunks too large", put(10, b"\x17"), 0, "chunk_size"),
    ("a flag", put(11, b"\1"), 0, "flags"),
    ("no wrapped key", put(12, b"\0\0"), 0, "wrapped_key_length"),
    ("wrapped key too long", put(12, b"\4\1"), 0, "wrapped_key_length"),
    ("another valid chunk size", put(10, b"\x11"), 0, "header"),
    ("changed salt", flip(14), 0, "header"),
    ("changed wrapped key", flip(46), 0, "header"),
    ("changed commitment", flip(METADATA_AT - 1), 0, "header"),
    ("changed metadata", flip(METADATA_AT), 0, "header"),
    ("unknown metadata tag", with_metadata(b"\4\1x"), 0, "metadata"),
    ("metadata out of order", with_metadata(b"\2\2\1\xa0\1\1x"), 0, "metadata"),
    ("name with a folder", with_metadata(b"\1\4../x"), 0, "metadata"),
    ("mode above 07777", with_metadata(b"\2\2\x10\0"), 0, "metadata"),
    ("too many nanoseconds", with_metadata(b"\3\x0c" + struct.pack(">qI", 0, 10**9)), 0, "metadata"),
    ("bytes in the padding", with_metadata(b"\0\0\1"), 0, "metadata"),
    ("changed first chunk", flip(at(0)), 0, "chunk"),
    ("changed end of the second chunk", flip(at(2) - 17), 1, "chunk"),
    ("changed tag of the third chunk", flip(at(3) - 1), 2, "chunk"),
    ("chunks swapped", [[0, at(1)], [at(2), at(3)], [at(1), at(2)], [at(3), END]], 1, "chunk"),
    ("chunk left out", [[0, at(1)], [at(2), END]], 1, "chunk"),
    ("chunk repeated", [[0, at(2)], [at(1), END]], 2, "chunk"),
    ("changed last chunk", flip(at(3)), 3, "last_chunk"),
    ("last byte missing", [[0, END - 1]], 3, "last_chunk"),
    ("cut within the second chunk", [[0, at(1) + 100]], 1, "last_chunk"),
    ("last chunk shorter than a tag", [[0, at(3) + 5]], 3, "last_chunk"),
    ("byte appended", [[0, END], "00"], 3, "last_chunk"),
    ("empty last chunk after others", [[0, at(3)], authentic(3, 1, b"").hex()], 3, "last_chunk"),
    ("cut after the header", [[0, at(0)]], 0, "truncated"),
    ("cut after the second chunk", [[0, at(2)]], 1, "truncated"),
]

CONTEXT, PLAINTEXT = b"order 7", b"key management"
BLOB: bytes = MESSAGE["seal"](CONTEXT, PLAINTEXT)


def changed(offset: int) -> bytes:
    return BLOB[:offset] + bytes([BLOB[offset] ^ 2]) + BLOB[offset + 1 :]


MESSAGES = [
    ("no bytes", b"", CONTEXT, "malformed"),
    ("another magic", changed(0), CONTEXT, "malformed"),
    ("another version", changed(1), CONTEXT, "malformed"),
    ("another suite", changed(2), CONTEXT, "malformed"),
    ("a flag", changed(3), CONTEXT, "malformed"),
    ("changed digest of the wrapped key", changed(4), CONTEXT, "malformed"),
    ("wrapped key longer than the message", changed(20), CONTEXT, "malformed"),
    ("changed wrapped key", changed(len(BLOB) - 1), CONTEXT, "malformed"),
    ("last byte missing", BLOB[:-1], CONTEXT, "malformed"),
    ("byte appended", BLOB + b"\0", CONTEXT, "malformed"),
    ("no room for a tag", BLOB[:99] + MESSAGE["WRAPPED_KEY"], CONTEXT, "malformed"),
    ("changed salt", changed(24), CONTEXT, "invalid"),
    ("changed commitment", changed(40), CONTEXT, "invalid"),
    ("changed IV", changed(72), CONTEXT, "invalid"),
    ("changed ciphertext", changed(84), CONTEXT, "invalid"),
    ("changed tag", changed(84 + len(PLAINTEXT)), CONTEXT, "invalid"),
    ("byte of the ciphertext missing", BLOB[:84] + BLOB[85:], CONTEXT, "invalid"),
    ("another context", BLOB, b"order 8", "invalid"),
    ("no context", BLOB, b"", "invalid"),
]


def with_pairs(name: str, pairs: list[tuple[str, str]]) -> dict[str, object]:
    parts = [part for pair in sorted((key.encode(), value.encode()) for key, value in pairs) for part in pair]
    encoded = b"\1" + struct.pack(">H", len(pairs)) + b"".join(struct.pack(">H", len(p)) + p for p in parts)
    MESSAGE["seal"].__globals__["encoded"] = lambda _: encoded
    blob = MESSAGE["seal"](b"", PLAINTEXT)
    return {"name": name, "pairs": pairs, "plaintext": PLAINTEXT.hex(), "blob": blob.hex()}


SECTIONS: dict[str, list[dict[str, object]]] = {
    "damaged_files": [
        {"name": name, "base": BASE, "parts": parts, "released_bytes": chunks * CHUNK, "error": error}
        for name, parts, chunks, error in FILES
    ],
    "damaged_messages": [
        {"name": name, "blob": blob.hex(), "context": context.hex(), "error": error}
        for name, blob, context, error in MESSAGES
    ],
    "messages": [
        with_pairs("one pair", [("tenant", "acme")]),
        with_pairs("unsorted pairs", [("table", "users"), ("é", ""), ("id", "7"), ("Z", "名")]),
    ],
}
lists = (
    f'  "{name}": [\n' + ",\n".join(f"    {json.dumps(case)}" for case in cases) + "\n  ]"
    for name, cases in SECTIONS.items()
)
print(f'{{\n  "about": {json.dumps(ABOUT)},\n' + ",\n".join(lists) + "\n}")
