"""Files and messages, against the vectors that the Rust tests read too. Nothing here connects."""

import hashlib
import io
import json
import os
import random
from functools import cache
from unittest import mock

import pytest
from support import REPOSITORY

from twinkeep import _file_format, _message_format, errors

FILES, MESSAGES, CLIENTS = (
    json.loads((REPOSITORY / f"crates/base/envelope/tests/vectors/{name}.json").read_text())
    for name in ("file", "message", "clients")
)
KEY, WRAPPED = bytes.fromhex(FILES["data_key"]), bytes.fromhex(FILES["wrapped_key"])
WORDS = {
    "magic": "not a file that Twinkeep encrypted",
    "short_header": "truncated within its header",
    "version": "format version",
    "suite": "file suite",
    "chunk_size": "invalid chunk size",
    "flags": "unknown flags",
    "wrapped_key_length": "data key length",
    "header": "the header is damaged",
    "metadata": "metadata is not supported",
    "chunk": "damaged or out of place",
    "last_chunk": "the file's last chunk",
    "truncated": "it ends before chunk",
    "malformed": "not a message|malformed",
    "invalid": "does not decrypt",
}


def cases(listed):
    return pytest.mark.parametrize("case", listed, ids=lambda case: case["name"])


def content(size):
    return (bytes((i * 7 + (i >> 8)) & 0xFF for i in range(1 << 16)) * (1 + (size >> 16)))[:size]


@cache
def encrypted(name):
    case = next(case for case in FILES["files"] if case["name"] == name)
    metadata = _file_format._decode_metadata(bytes.fromhex(case["metadata"]))
    plaintext = content(case["plaintext_bytes"])
    with mock.patch.object(os, "urandom", return_value=bytes.fromhex(FILES["salt"])):
        parts = _file_format.encrypt(
            KEY, WRAPPED, case["chunk_size_exponent"], metadata, io.BytesIO(plaintext).read
        )
        return b"".join(part for part, _ in parts), plaintext


def decrypt_file(data, released):
    for chunk in _file_format.Header(io.BytesIO(data).read).open(KEY)[1]:
        released += chunk
    return released


def decrypt_message(blob, context):
    wrapped = _message_format.wrapped_key(blob)
    return _message_format.decrypt(KEY, wrapped, _message_format.context_hash(context), blob)


@cases(FILES["files"])
def test_file_has_the_published_bytes(case):
    data, plaintext = encrypted(case["name"])
    assert hashlib.sha256(data).hexdigest() == case["sha256"]
    assert decrypt_file(data, bytearray()) == plaintext


@cases(CLIENTS["damaged_files"])
def test_damaged_file_releases_only_the_chunks_before_the_damage(case):
    (data, plaintext), released = encrypted(case["base"]), bytearray()
    parts = [bytes.fromhex(part) if isinstance(part, str) else data[slice(*part)] for part in case["parts"]]
    with pytest.raises(errors.InvalidArgument, match=WORDS[case["error"]]):
        decrypt_file(b"".join(parts), released)
    assert released == plaintext[: case["released_bytes"]]


@cases(MESSAGES["messages"] + CLIENTS["messages"])
def test_message_has_the_published_bytes(case):
    context = dict(case["pairs"]) if "pairs" in case else bytes.fromhex(case["context"])
    plaintext, bound = bytes.fromhex(case["plaintext"]), _message_format.context_hash(context)
    with mock.patch.object(os, "urandom", return_value=bytes.fromhex(MESSAGES["salt"] + MESSAGES["iv"])):
        assert _message_format.encrypt(KEY, WRAPPED, bound, plaintext).hex() == case["blob"]
    assert decrypt_message(bytes.fromhex(case["blob"]), context) == plaintext


@cases(CLIENTS["damaged_messages"])
def test_damaged_message_is_refused(case):
    with pytest.raises(errors.InvalidArgument, match=WORDS[case["error"]]):
        decrypt_message(bytes.fromhex(case["blob"]), bytes.fromhex(case["context"]))


def test_any_change_of_a_file_or_message_is_refused():
    rng, released = random.Random(1), bytearray()
    file, message = encrypted("one short chunk")[0], bytes.fromhex(MESSAGES["messages"][1]["blob"])
    for data, decrypt in (
        (file, lambda data: decrypt_file(data, released)),
        (message, lambda data: decrypt_message(data, b"")),
    ):
        for _ in range(2000):
            start = rng.randrange(len(data))
            changed = (
                data[:start] + rng.randbytes(rng.randrange(4)) + data[start + rng.choice((0, 1, 3, 999)) :]
            )
            if changed != data:
                with pytest.raises(errors.InvalidArgument):
                    decrypt(changed)
                assert not released


def test_any_metadata_is_refused_or_has_one_encoding():
    rng, accepted = random.Random(1), 0
    for _ in range(3000):
        fields = [
            bytes([rng.randrange(5), n := rng.choice((0, 1, 2, 12, 255))]) + rng.randbytes(n) for _ in "123"
        ]
        encoded = b"".join(fields[: rng.randrange(4)]).ljust(288, b"\0")[:288]
        try:
            assert _file_format._decode_metadata(encoded).encode() == encoded
        except errors.InvalidArgument:
            continue
        accepted += 1
    assert 0 < accepted < 3000


@pytest.mark.parametrize(
    "context", ["row 7", None, 7, {"row": 7}, {"row": "\udc80"}, bytes(8188), {"a": "b" * 70000}], ids=type
)
def test_bad_context_is_named(context):
    with pytest.raises(errors.InvalidArgument, match="^context"):
        _message_format.context_hash(context)
