"""Opens the input and output of file encryption: paths, or binary streams."""

import errno
import inspect
import io
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Protocol

from ._draft import drafting, follow, set_mode
from ._file_format import Metadata, Read, is_file_name
from ._files import StrPath
from .errors import InvalidArgument

_NOT_BLOCKING = "destination must be a path or a blocking stream"


class Reader(Protocol):
    def read(self, size: int, /) -> bytes | None: ...


class Writer(Protocol):
    def write(self, data: bytes, /) -> object: ...


Source = StrPath | Reader
Destination = StrPath | Writer


@contextmanager
def reading(source: Source) -> Iterator[tuple[Read, Metadata]]:
    if not isinstance(source, str | os.PathLike):
        _check_stream("source", source, "read")
        yield partial(_read, source), Metadata()
        return
    with open(source, "rb") as file:
        status, name = os.fstat(file.fileno()), os.fsencode(os.path.basename(source))
        metadata = Metadata(name if is_file_name(name) else None, status.st_mode & 0o7777, status.st_mtime_ns)
        yield partial(_read, file), metadata if stat.S_ISREG(status.st_mode) else Metadata()


@contextmanager
def writing(
    destination: Destination, overwrite: bool, restored: Metadata, may_have_name: bool = True
) -> Iterator[Callable[[bytes], None]]:
    """A path gets its file only if the block succeeds. Without a mode to restore, that file is private."""
    if not isinstance(destination, str | os.PathLike):
        _check_stream("destination", destination, "write")
        # asyncio's writers only queue the data, and drop it after a disconnect.
        if hasattr(destination, "drain") or hasattr(destination, "is_closing"):
            raise InvalidArgument(_NOT_BLOCKING)
        yield partial(_write, destination)
        if flush := getattr(destination, "flush", None):
            flush()
        return
    if os.path.exists(destination) and not os.path.isfile(destination):
        shown = os.fspath(destination)
        raise InvalidArgument(f"destination {shown!r} is not a regular file; open it and pass the stream")
    path = follow(Path(destination))
    if path.exists() and not overwrite:
        why = "the destination exists; pass overwrite=True to replace it"
        raise FileExistsError(errno.EEXIST, why, str(path))
    with drafting(path, overwrite=overwrite, may_have_name=may_have_name) as file:
        yield partial(_write, file)
        file.flush()
        if restored.mode is not None:
            set_mode(file, restored.mode & 0o777)
        if restored.modified_ns is not None and os.utime in os.supports_fd:
            with suppress(OverflowError):
                os.utime(file.fileno(), ns=(restored.modified_ns,) * 2)


def _check_stream(name: str, stream: object, method: str) -> None:
    if isinstance(stream, io.TextIOBase) or not hasattr(stream, method):
        raise InvalidArgument(
            f"{name} must be a path or a binary stream, such as io.BytesIO, not {type(stream).__name__}"
        )


def _read(source: Reader, size: int) -> bytes:
    parts = []
    while size:
        part = source.read(size)
        if not isinstance(part, bytes | bytearray):
            # None means "no data yet". Taking it for the end would lose the rest.
            raise InvalidArgument("source must be a blocking stream that returns bytes")
        if not part:
            break
        parts.append(part)
        size -= len(part)
    return b"".join(parts)


def _write(destination: Writer, data: bytes) -> None:
    while data:
        written = destination.write(data)
        if inspect.isawaitable(written):
            getattr(written, "close", lambda: None)()
            raise InvalidArgument(_NOT_BLOCKING)
        if not isinstance(destination, io.RawIOBase):
            # It may wrap an unbuffered file, or count compressed bytes, so the rest is unknown.
            if type(written) is int and written < len(data):
                raise InvalidArgument(f"destination took {written} of {len(data)} bytes; buffer it")
            return
        # Unbuffered streams may write less than they are given.
        if not isinstance(written, int) or not written:
            raise InvalidArgument(_NOT_BLOCKING)
        data = data[written:]
