"""Encrypted files: format 1, suite 1 (docs/reference/formats.md, section 16)."""

import hashlib
import hmac
import os
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from ._envelope import TAG_BYTES, derive, invalid
from .errors import InvalidArgument

# Returns as many bytes as it is asked for, unless the input ends.
Read = Callable[[int], bytes]

WRAPPED_BYTES_MAX = 1024
EXPONENTS = range(16, 23)
CHUNKS_MAX = 1 << 32
_MAGIC = b"\xcdTWKFILE"
_LABEL = b"twinkeep-file-v1"
_PRELUDE = struct.Struct(">8sBBBBH32s")
_COMMITMENT_BYTES = 32
_METADATA_BYTES = 288
_NEXT, _LAST, _METADATA = range(3)


@dataclass(frozen=True)
class Metadata:
    name: bytes | None = None
    mode: int | None = None
    modified_ns: int | None = None

    def encode(self) -> bytes:
        fields = b""
        if self.name is not None:
            fields += bytes([1, len(self.name)]) + self.name
        if self.mode is not None:
            fields += struct.pack(">BBH", 2, 2, self.mode & 0o7777)
        if self.modified_ns is not None:
            fields += struct.pack(">BBqI", 3, 12, *divmod(self.modified_ns, 10**9))
        return fields.ljust(_METADATA_BYTES, b"\0")


def is_file_name(name: bytes) -> bool:
    return 1 <= len(name) <= 255 and name not in (b".", b"..") and b"/" not in name and b"\0" not in name


def _decode_metadata(encoded: bytes) -> Metadata:
    fields, rest = {}, encoded
    while len(rest) >= 2 and rest[0]:
        fields[rest[0]], rest = rest[2 : 2 + rest[1]], rest[2 + rest[1] :]
    name, mode, time = fields.get(1), fields.get(2), fields.get(3)
    metadata = Metadata(
        name if name and is_file_name(name) else None,
        int.from_bytes(mode) if mode else None,
        int.from_bytes(time[:8], signed=True) * 10**9 + int.from_bytes(time[8:]) if time else None,
    )
    # Each value has one encoding, so this finds unknown, repeated, unsorted and invalid fields.
    with suppress(struct.error):
        if metadata.encode() == encoded:
            return metadata
    raise invalid("the file's metadata is not supported by this release; try a newer release")


def _nonce(number: int, kind: int) -> bytes:
    return number.to_bytes(11) + kind.to_bytes()


def _chunks(read: Read, size: int) -> Iterator[tuple[int, bytes, bool]]:
    """Yields each chunk with its number, and whether it is the last."""
    chunk = read(size)
    for number in range(CHUNKS_MAX):
        following = read(size) if len(chunk) == size else b""
        yield number, chunk, not following
        if not following:
            return
        chunk = following
    raise InvalidArgument("the file has more than 2**32 chunks")


def encrypt(
    data_key: bytes, wrapped: bytes, exponent: int, metadata: Metadata, read: Read
) -> Iterator[tuple[bytes, int]]:
    """Yields the parts of the file, each with the length of its plaintext."""
    header = _PRELUDE.pack(_MAGIC, 1, 1, exponent, 0, len(wrapped), os.urandom(32)) + wrapped
    cipher, commitment = derive(data_key, _LABEL, hashlib.sha256(header).digest())
    yield header + commitment + cipher.encrypt(_nonce(0, _METADATA), metadata.encode(), None), 0
    for number, chunk, is_last in _chunks(read, 1 << exponent):
        yield cipher.encrypt(_nonce(number, _LAST if is_last else _NEXT), chunk, None), len(chunk)


class Header:
    """Everything before the chunks. It is not trusted until `open` has verified it."""

    def __init__(self, read: Read) -> None:
        self._read = read
        prelude = read(_PRELUDE.size)
        if not prelude or not _MAGIC.startswith(prelude[:8]):
            hints = {b"\xcb": "; use decrypt", b"\xcf": "; use DataKeys.decrypt"}
            raise invalid(f"this is not a file that Twinkeep encrypted{hints.get(prelude[:1], '')}")
        if len(prelude) < _PRELUDE.size:
            raise invalid("the file is truncated within its header")
        _, version, suite, exponent, flags, wrapped_bytes, _ = _PRELUDE.unpack(prelude)
        for is_valid, problem in (
            (version == 1, f"file format version {version} is not supported; try a newer release"),
            (suite == 1, f"file suite {suite} is not supported; try a newer release"),
            (exponent in EXPONENTS, f"the header has an invalid chunk size of 2**{exponent} bytes"),
            (flags == 0, f"the header has unknown flags {flags:#04x}"),
            (1 <= wrapped_bytes <= WRAPPED_BYTES_MAX, f"the header has a data key length of {wrapped_bytes}"),
        ):
            if not is_valid:
                raise invalid(problem)
        rest = read(size := wrapped_bytes + _COMMITMENT_BYTES + _METADATA_BYTES + TAG_BYTES)
        if len(rest) < size:
            raise invalid("the file is truncated within its header")
        self.wrapped = rest[:wrapped_bytes]
        self._digest = hashlib.sha256(prelude + self.wrapped).digest()
        self._commitment = rest[wrapped_bytes:][:_COMMITMENT_BYTES]
        self._metadata = rest[wrapped_bytes + _COMMITMENT_BYTES :]
        self._chunks_at = _PRELUDE.size + size
        self._chunk_bytes: int = (1 << exponent) + TAG_BYTES

    def open(self, data_key: bytes) -> tuple[Metadata, Iterator[bytes]]:
        """Returns the metadata and the plaintext. Each chunk is verified before it is yielded."""
        cipher, commitment = derive(data_key, _LABEL, self._digest)
        is_committed = hmac.compare_digest(commitment, self._commitment)
        if not is_committed or (encoded := _open(cipher, 0, _METADATA, self._metadata)) is None:
            raise invalid("the header is damaged")
        return _decode_metadata(encoded), self._plaintext(cipher)

    def _plaintext(self, cipher: AESGCM) -> Iterator[bytes]:
        for number, chunk, is_last in _chunks(self._read, self._chunk_bytes):
            plaintext = _open(cipher, number, _LAST if is_last else _NEXT, chunk)
            # Only an empty file has an empty chunk.
            if plaintext or (plaintext is not None and number == 0):
                yield plaintext
            elif not is_last:
                raise invalid(f"{self._place(number)} is damaged or out of place")
            elif not chunk or _open(cipher, number, _NEXT, chunk):
                raise invalid(f"the file is truncated: it ends before {self._place(number + bool(chunk))}")
            else:
                raise invalid(f"the file's last chunk, {self._place(number)}, is damaged or truncated")

    def _place(self, number: int) -> str:
        return f"chunk {number} at byte {self._chunks_at + number * self._chunk_bytes}"


def _open(cipher: AESGCM, number: int, kind: int, data: bytes) -> bytes | None:
    try:
        return cipher.decrypt(_nonce(number, kind), data, None)
    except InvalidTag:
        return None
