"""What the caches of data keys and secrets share."""

import copy
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Generic, TypeVar

from .errors import Error, InvalidArgument

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


def check_limit(name: str, value: float) -> None:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value > 0:
        raise InvalidArgument(f"{name} must be a number above 0")


@dataclass
class _Fetch:
    # Its owner holds it in a `with`, so even an exception from a signal handler releases it.
    running: threading.Lock
    error: Error | None = None


class Cache(Generic[K, V]):
    """Keeps the most recently used entries, and lets concurrent callers share one fetch."""

    def __init__(self, size: int, parent: "Cache[K, V] | None" = None) -> None:
        self.lock = threading.Lock()
        self._size = size
        self._entries: OrderedDict[K, V] = parent._entries.copy() if parent else OrderedDict()
        self._fetches: dict[K, _Fetch] = {}

    def get(self, key: K) -> V | None:
        with self.lock:
            if key in self._entries:
                self._entries.move_to_end(key)
            return self._entries.get(key)

    def put(self, key: K, value: V, replaces: Callable[[V], bool] = lambda _: True) -> None:
        with self.lock:
            if key not in self._entries or replaces(self._entries[key]):
                self._entries[key] = value
            while len(self._entries) > self._size:
                self._entries.popitem(last=False)

    def remove(self, matches: Callable[[K, V], bool]) -> None:
        with self.lock:
            for key in [key for key, value in self._entries.items() if matches(key, value)]:
                del self._entries[key]

    def is_fetching(self, key: K) -> bool:
        fetch = self._fetches.get(key)
        return fetch is not None and fetch.running.locked()

    def fetch(self, key: K, run: Callable[[], V]) -> V | None:
        """Returns the result of `run`, or waits for another caller's fetch and returns None.

        If that fetch fails, its waiters fail too. Otherwise each would wait out an outage in turn.
        """
        own = _Fetch(threading.Lock())
        with own.running:
            with self.lock:
                fetch = self._fetches.get(key)
                if fetch is None or not fetch.running.locked():
                    fetch = self._fetches[key] = own
            if fetch is own:
                try:
                    return run()
                except Error as error:
                    own.error = error
                    raise
                finally:
                    with self.lock:
                        del self._fetches[key]
        with fetch.running:
            if fetch.error:
                raise copy.copy(fetch.error)
            return None
