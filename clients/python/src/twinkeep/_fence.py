"""Refuses the nodes of another cluster or of an older incarnation, as crates/client/src/fence.rs does.

A node's certificate names both. The nodes that a recovery left behind may return, unaware of it.
"""

import logging
import re
import ssl
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ._draft import drafting, set_mode
from ._files import read_text
from .errors import ConfigError

_TITLE = "twinkeep-client-memory 1"
_FILE = re.compile(rf"{_TITLE}\r?\ncluster (clu-[0-9a-f]{{32}})\r?\nincarnation ([1-9][0-9]{{0,19}})(\r?\n)?")
_NODE = re.compile(r"spiffe://(clu-[0-9a-f]{32})/node/[0-9]+/([0-9]{1,20})")


class Incarnation(NamedTuple):
    cluster: str
    number: int


class Fenced(ssl.SSLError):
    def __str__(self) -> str:
        return str(self.args[0])


def incarnation_of(certificate: Any) -> Incarnation | None:
    """Reads the result of `getpeercert`. The certificate of a proxy names no incarnation."""
    for kind, name in (certificate or {}).get("subjectAltName", ()):
        if kind == "URI" and (found := _NODE.fullmatch(name)):
            return Incarnation(found[1], int(found[2]))
    return None


class Fence:
    """Connections use this under the process's TLS lock."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._newest = _read(file) if file else None

    def admit(self, found: Incarnation | None) -> None:
        if found is None or found == (known := self._newest):
            return
        if known and found.cluster != known.cluster:
            raise Fenced(f"the node belongs to the cluster {found.cluster}, not to {known.cluster}")
        if known and found.number < known.number:
            raise Fenced(
                f"the node is of incarnation {found.number}, but the cluster has reached {known.number}"
            )
        self._newest = found
        # A disk error must not lock the client out of its cluster.
        try:
            if self._file:
                _write(self._file, found)
        except OSError as error:
            logging.getLogger("twinkeep").warning("cannot store the incarnation in %s: %s", self._file, error)


def _read(file: Path) -> Incarnation | None:
    if not file.exists():
        return None
    if not file.is_file() or not (found := _FILE.fullmatch(read_text(file, f"memory_file {file}"))):
        remedy = "use another path, or remove the file to reset the client's saved state"
        raise ConfigError(f"memory_file {file} is not a client's memory; {remedy}")
    return Incarnation(found[1], int(found[2]))


def _write(file: Path, found: Incarnation) -> None:
    """Stores an incarnation, unless another process has already stored a newer one."""
    with open(f"{file}.lock", "ab") as lock:
        if sys.platform != "win32":
            import fcntl

            fcntl.flock(lock, fcntl.LOCK_EX)
        with suppress(ConfigError):
            if (stored := _read(file)) and stored.cluster == found.cluster and stored.number > found.number:
                return
        with drafting(file, overwrite=True) as new:
            new.write(f"{_TITLE}\ncluster {found.cluster}\nincarnation {found.number}\n".encode())
            set_mode(new, 0o644)
