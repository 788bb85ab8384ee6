"""Reads configuration and credential files."""

import os
from pathlib import Path

import webencodings  # type: ignore[import-untyped]

from .errors import ConfigError

StrPath = str | os.PathLike[str]
FILE_BYTES_MAX = 1 << 20


def as_path(setting: str, value: StrPath) -> Path:
    """Returns an absolute path, so that reloading survives a change of directory."""
    if not isinstance(value, str | os.PathLike) or "-----BEGIN" in str(value) or "\0" in str(value):
        raise ConfigError(f"{setting} must be the path of a file, not its contents")
    return Path(os.path.expanduser(value)).absolute()


def read_text(path: Path, label: str) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark. Errors call the file `label`."""
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"cannot read {label}: {error.strerror}") from None
    if len(data) > FILE_BYTES_MAX:
        raise ConfigError(f"{label} is larger than 1 MiB")
    try:
        text: str = webencodings.decode(data, webencodings.UTF8, errors="strict")[0]
    except UnicodeError:
        raise ConfigError(f"{label} is binary or in a legacy encoding; save it as UTF-8 text") from None
    if "\0" in text:
        raise ConfigError(f"{label} contains a NUL character; save it as UTF-8 text")
    return text
