"""Caches the values of secrets, follows their rotation, and serves the last value in an outage."""

import asyncio
import math
import time
from dataclasses import dataclass, replace
from functools import partial

from . import errors
from ._base import Base
from ._cache import Cache, check_limit
from ._fork import PerProcess
from ._node import log
from ._request import Kind
from .types import GetSecretValueResponse

# How long a caller waits for a newer value if it could use the cached one.
REFRESH_TIMEOUT_S = 2.0
RETRY_S = 5.0
# Any other error is the service's decision, such as a revocation, and removes the cached value.
_OUTAGES = (
    errors.Unavailable,
    errors.ResourceExhausted,
    errors.Aborted,
    errors.Internal,
    errors.DataLoss,
    errors.TlsError,
)
_GET = "twinkeep.v1.SecretService.GetSecretValue"

# The name, the stage and the instance.
_Name = tuple[str, str, str]


@dataclass(frozen=True)
class _Entry:
    response: GetSecretValueResponse
    read_at: float
    due: float


class _Base:
    def __init__(
        self, client: Base, *, max_age: float = 60.0, max_stale: float = math.inf, max_secrets: int = 1000
    ) -> None:
        """Checks the settings.

        Args:
            client: The client that reads the secrets.
            max_age: Seconds after which a value is read again.
            max_stale: Further seconds for which a value is served while the service is unavailable. A
                value under a fail-closed key gets none.
            max_secrets: Values that are kept.
        """
        for name, value in {"max_age": max_age, "max_stale": max_stale, "max_secrets": max_secrets}.items():
            check_limit(name, value)
        self._client, self._max_age, self._max_stale = client, max_age, max_stale
        # A worker that is forked during an outage starts with its parent's values.
        self._caches: PerProcess[Cache[_Name, _Entry]] = PerProcess(partial(Cache, max_secrets))

    def _usable(self, name: _Name) -> _Entry | None:
        if not (entry := self._caches.get().get(name)):
            return None
        stale = 0.0 if entry.response.fail_closed else self._max_stale
        return entry if time.monotonic() < entry.read_at + self._max_age + stale else None

    def _cached(self, name: _Name) -> _Entry | None:
        """Returns the value if it is not due, or if another caller is already reading the next one."""
        entry = self._usable(name)
        return (
            entry
            if entry and (time.monotonic() < entry.due or self._caches.get().is_fetching(name))
            else None
        )

    def _get(self, name: _Name) -> _Entry:
        while True:
            if entry := self._cached(name) or self._caches.get().fetch(
                name, partial(self._read_or_keep, name)
            ):
                return entry

    def _read_or_keep(self, name: _Name) -> _Entry:
        try:
            return self._read(name, REFRESH_TIMEOUT_S if self._usable(name) else None)
        except _OUTAGES as error:
            if not (old := self._usable(name)):
                raise
            now = time.monotonic()
            log.warning("serving the secret %r as it was %.0f s ago: %s", name[0], now - old.read_at, error)
            self._caches.get().put(name, replace(old, due=now + RETRY_S), lambda cached: cached is old)
            return old

    def _read(self, name: _Name, timeout: float | None) -> _Entry:
        cache, started = self._caches.get(), time.monotonic()
        request = dict(zip(("name", "stage", "instance_id"), name, strict=True))
        try:
            response = self._client._call_blocking(_GET, Kind.CRYPTO, request, timeout)
        except errors.Error as error:
            if not isinstance(error, _OUTAGES):
                cache.remove(lambda cached, _: cached == name)
            raise
        entry = _Entry(response, started, started + self._max_age)
        cache.put(name, entry, lambda cached: cached.read_at <= started)
        return entry


class SecretCache(_Base):
    """Reads each secret at most once in `max_age` seconds. Share it between threads."""

    def get(self, name: str, *, stage: str = "", instance_id: str = "") -> GetSecretValueResponse:
        """Returns the current version, or the one with this stage."""
        return self._get((name, stage, instance_id)).response

    def refresh(self, name: str, *, stage: str = "", instance_id: str = "") -> GetSecretValueResponse:
        """Reads the secret now, for example after its password was refused. It raises in an outage."""
        return self._read((name, stage, instance_id), None).response


class AsyncSecretCache(_Base):
    """The same as `SecretCache`, for asyncio."""

    async def get(self, name: str, *, stage: str = "", instance_id: str = "") -> GetSecretValueResponse:
        """Returns the current version, or the one with this stage."""
        key = (name, stage, instance_id)
        return (self._cached(key) or await asyncio.to_thread(self._get, key)).response

    async def refresh(self, name: str, *, stage: str = "", instance_id: str = "") -> GetSecretValueResponse:
        """Reads the secret now, for example after its password was refused. It raises in an outage."""
        return (await asyncio.to_thread(self._read, (name, stage, instance_id), None)).response
