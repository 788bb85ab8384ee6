"""Encrypts and decrypts files and streams of any size, each under its own data key."""

import os
from collections.abc import Mapping
from dataclasses import dataclass

from . import _file_format
from ._base import Base
from ._envelope import check_new_key, check_unwrapped_key
from ._file_format import EXPONENTS, WRAPPED_BYTES_MAX, Header, Metadata
from ._file_io import Destination, Source, reading, writing
from ._request import Kind
from .errors import InvalidArgument

CHUNK_BYTES = 256 << 10
GENERATE_DATA_KEY = "twinkeep.v1.CryptoService.GenerateDataKey"
DECRYPT = "twinkeep.v1.CryptoService.Decrypt"


@dataclass(frozen=True)
class FileResult:
    """A file that was encrypted or decrypted completely."""

    size: int
    """Bytes of plaintext."""
    key_id: str
    key_version_id: str
    name: str | None
    """The original file's name. Whoever encrypted the file chose it, so never use it as a path."""


@dataclass
class Transfer:
    client: Base
    source: Source
    destination: Destination
    encryption_context: Mapping[str, str] | None
    overwrite: bool
    timeout: float | None
    is_cancelled: bool = False

    def encrypt(self, key_id: str, chunk_size: int) -> FileResult:
        if not isinstance(chunk_size, int) or chunk_size not in [1 << exponent for exponent in EXPONENTS]:
            raise InvalidArgument("chunk_size must be a power of two from 64 KiB to 4 MiB")
        request = {"key_id": key_id, "length_bytes": 32, "encryption_context": self.encryption_context}
        size, exponent = 0, chunk_size.bit_length() - 1
        with (
            reading(self.source) as (read, metadata),
            writing(self.destination, self.overwrite, Metadata()) as write,
        ):
            key = self.client._call_blocking(GENERATE_DATA_KEY, Kind.CRYPTO, request, self.timeout)
            check_new_key(key.plaintext, key.ciphertext, WRAPPED_BYTES_MAX)
            for part, count in _file_format.encrypt(key.plaintext, key.ciphertext, exponent, metadata, read):
                self._stop_if_cancelled()
                write(part)
                size += count
        return FileResult(size, key.key_id, key.key_version_id, _name(metadata))

    def decrypt(self, key_id: str, allow_temporary_file: bool) -> FileResult:
        size = 0
        with reading(self.source) as (read, _):
            header = Header(read)
            request = {
                "key_id": key_id,
                "ciphertext": header.wrapped,
                "encryption_context": self.encryption_context,
            }
            key = self.client._call_blocking(DECRYPT, Kind.CRYPTO, request, self.timeout)
            metadata, chunks = header.open(check_unwrapped_key(key.plaintext))
            with writing(self.destination, self.overwrite, metadata, allow_temporary_file) as write:
                for chunk in chunks:
                    self._stop_if_cancelled()
                    write(chunk)
                    size += len(chunk)
        return FileResult(size, key.key_id, key.key_version_id, _name(metadata))

    def _stop_if_cancelled(self) -> None:
        if self.is_cancelled:
            raise InterruptedError("the task was cancelled")


def _name(metadata: Metadata) -> str | None:
    return os.fsdecode(metadata.name) if metadata.name else None
