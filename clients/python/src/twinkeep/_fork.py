"""Gives each process its own connections, threads and locks.

A forked child never touches what it inherited: its parent still uses those sockets, and a thread that the
child does not have may hold those locks. State is created on first use, so it is also green if gevent or
eventlet patched the standard library after the client was created.
"""

import os
import threading
from collections.abc import Callable
from functools import cache
from typing import Generic, TypeVar

T = TypeVar("T")


class Process:
    def __init__(self) -> None:
        self.tls_lock = threading.RLock()
        """Held around OpenSSL calls and around fork(), so that a child inherits no lock of OpenSSL."""
        _register_hooks()

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child. Green threads survive a fork, and must then stop."""
        return _processes.get(os.getpid()) is not self


# By process id, because a server that forks in C, such as uWSGI, may not run Python's hooks.
_processes: dict[int, Process] = {}


def current() -> Process:
    pid = os.getpid()
    return _processes.get(pid) or _processes.setdefault(pid, Process())


@cache
def _register_hooks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(
            before=lambda: current().tls_lock.acquire(),
            after_in_parent=lambda: current().tls_lock.release(),
            after_in_child=_processes.clear,
        )


class PerProcess(Generic[T]):
    def __init__(self, create: Callable[[T | None], T]) -> None:
        """`create` gets the nearest ancestor's value. Racing threads may both call it, and one value wins."""
        self._create = create
        self._values: dict[Process, T] = {}

    def get(self) -> T:
        process = current()
        if process not in self._values:
            ancestors = list(self._values.values())
            self._values.setdefault(process, self._create(ancestors[-1] if ancestors else None))
        return self._values[process]

    def if_created(self) -> T | None:
        process = _processes.get(os.getpid())
        return self._values.get(process) if process else None


class Closed:
    """An event that tells background threads to stop. In a forked child it is always set."""

    def __init__(self) -> None:
        self._process = current()
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    def is_set(self) -> bool:
        return self._event.is_set() or self._process.is_inherited

    def wait(self, seconds: float) -> bool:
        return self.is_set() or self._event.wait(seconds) or self.is_set()
