"""The clients' settings and lifetime, and the blocking and asyncio ways to wait for a call."""

import asyncio
import weakref
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Self

from . import _context, _instance
from ._batch import Batch
from ._call import Call
from ._convert import from_message
from ._credentials import Credentials
from ._endpoint import Endpoint
from ._fence import Fence
from ._files import StrPath, as_path
from ._fork import PerProcess
from ._login import Login
from ._node import NodeStatus
from ._pool import NODES_MAX, Pool
from ._renewal import Renewal
from ._request import Kind, Request, prepare
from ._router import Router
from ._runtime import Runtime, Settings, wait
from ._sign_in import CALL_TIMEOUT_S, SignIn
from .errors import ConfigError, InvalidArgument

TIMEOUT_MAX_S = 86_400
Values = dict[str, Any]


class Base:
    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        root: StrPath,
        certificate: StrPath | None = None,
        private_key: StrPath | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        login: Login | None = None,
        renew_certificate: bool = False,
        instance: str | None = None,
        zone: str | None = None,
        timeout: float | None = None,
        discover: bool = True,
        memory_file: StrPath | None = None,
    ) -> None:
        """Checks the settings. The first call connects.

        Args:
            endpoints: `HOST:PORT` or `ZONE=HOST:PORT`, as a list or separated by commas.
            root: PEM file with the cluster's endpoint root certificate.
            certificate: PEM file with the caller's certificate.
            private_key: PEM file with that certificate's key.
            token: A bearer token or JWT, instead of a certificate.
            token_file: A file with such a token, or the `*.sign-in` file from `twinkeep login ADDRESS`.
            login: An AppRole or a JWT file with which the client keeps itself signed in.
            renew_certificate: Whether to renew the certificate and replace its file.
            instance: The instance, by name or id, for aliases, secrets and new keys that name none.
            zone: The zone to prefer.
            timeout: Seconds for each call, including retries. The default depends on the call.
            discover: Whether to learn nodes, zones and the leader from the cluster.
            memory_file: Keeps the cluster's id and newest incarnation across restarts.
        """
        listed = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        if login is not None and not isinstance(login, Login):
            raise ConfigError("login must be a twinkeep.Login")
        source: Login | SignIn | None = login
        if login is None and (source := SignIn.of(token_file)):
            token_file, timeout = None, CALL_TIMEOUT_S if timeout is None else timeout
        credentials = Credentials(root, certificate, private_key, token, token_file, source is not None)
        if not 1 <= len(parsed := [Endpoint.parse(text) for text in listed]) <= NODES_MAX:
            raise ConfigError(f"endpoints must list 1 to {NODES_MAX} addresses")
        renewal = None
        if renew_certificate:
            if certificate is None or private_key is None:
                raise ConfigError("renew_certificate needs certificate and private_key")
            renewal = Renewal(as_path("certificate", certificate), as_path("private_key", private_key))
        if instance is not None:
            _instance.check("instance", instance)
        fence = Fence(None if memory_file is None else as_path("memory_file", memory_file))
        self._settings = Settings(parsed, credentials, fence, source, renewal, instance, zone, discover)
        self._runtimes: PerProcess[Runtime] = PerProcess(partial(Runtime, self._settings))
        self._timeout = _check_timeout(timeout)
        weakref.finalize(self, _on_collected, self._runtimes)

    @classmethod
    def from_context(
        cls,
        name: str | None = None,
        *,
        config: StrPath | None = None,
        login: Login | None = None,
        renew_certificate: bool = False,
        instance: str | None = None,
        zone: str | None = None,
        timeout: float | None = None,
        discover: bool = True,
        memory_file: StrPath | None = None,
    ) -> Self:
        """Uses the same cluster, caller and instance as `twinkeep --context NAME --config CONFIG`.

        A `login` replaces the context's certificate or token.
        """
        settings = _context.load(name, config)
        if zone:
            settings["zone"] = zone
        if instance is not None:
            settings["instance"] = instance
        if login is not None:
            settings.update(login=login, certificate=None, private_key=None, token_file=None)
        settings["memory_file"] = memory_file
        return cls(**settings, renew_certificate=renew_certificate, timeout=timeout, discover=discover)

    @property
    def instance(self) -> str | None:
        """The instance for requests that name none. If it is None, the caller's default applies."""
        return self._settings.instance

    @property
    def state_index(self) -> int:
        """The newest state seen. Another client can read it by passing this as `min_state_index`."""
        return self._router.state_index

    def nodes(self) -> list[NodeStatus]:
        """Returns the known nodes; none before the first call."""
        return [node.status() for node in self._pool.nodes]

    @property
    def _pool(self) -> Pool:
        return self._runtimes.get().pool

    @property
    def _router(self) -> Router:
        return self._runtimes.get().router

    def _close(self) -> None:
        self._settings.is_closed = True
        self._pool.close()

    def _prepare(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        _check_timeout(timeout)
        return prepare(method, kind, values, self._settings.instance)

    def _start(
        self, method: str, kind: Kind, message: Any, timeout: float | None, wake: Callable[[], None]
    ) -> Call:
        runtime = self._runtimes.get()
        request = Request(method, kind, message, runtime.router.state_index)
        runtime.pool.ensure_started()
        return Call(runtime.pool, runtime.router, request, timeout or self._timeout, wake)

    def _call_blocking(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        """Makes a call. The asyncio client uses this in threads, for files and caches."""
        message = self._prepare(method, kind, values, timeout)
        if kind is not Kind.BATCH:
            return from_message(wait(partial(self._start, method, kind, message, timeout)))
        batch = Batch(message)
        while (part := batch.next_part()) is not None:
            batch.record(wait(partial(self._start, method, kind, part, timeout)))
        return batch.results


class SyncBase(Base):
    _call = Base._call_blocking

    def close(self) -> None:
        """Closes this process's connections. Calls in progress fail."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _list(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Iterator[Any]:
        while values.get("page_token") != "":
            message = self._prepare(method, kind, values, timeout)
            page = wait(partial(self._start, method, kind, message, timeout))
            yield from _entries(page)
            values["page_token"] = page.next_page_token


class AsyncBase(Base):
    async def close(self) -> None:
        """Closes this process's connections. Calls in progress fail."""
        self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _send(self, method: str, kind: Kind, message: Any, timeout: float | None) -> Any:
        loop, event = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # A cancelled attempt can end after the loop has closed.
                loop.call_soon_threadsafe(event.set)

        with self._start(method, kind, message, timeout, wake) as call:
            while (seconds := call.step()) is not None:
                timer = loop.call_later(seconds, event.set)
                await event.wait()
                timer.cancel()
                event.clear()
            return call.response

    async def _call(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        message = self._prepare(method, kind, values, timeout)
        if kind is not Kind.BATCH:
            return from_message(await self._send(method, kind, message, timeout))
        batch = Batch(message)
        while (part := batch.next_part()) is not None:
            batch.record(await self._send(method, kind, part, timeout))
        return batch.results

    async def _list(
        self, method: str, kind: Kind, values: Values, timeout: float | None
    ) -> AsyncIterator[Any]:
        while values.get("page_token") != "":
            page = await self._send(method, kind, self._prepare(method, kind, values, timeout), timeout)
            for entry in _entries(page):
                yield entry
            values["page_token"] = page.next_page_token


def _on_collected(runtimes: PerProcess[Runtime]) -> None:
    if runtime := runtimes.if_created():
        runtime.pool.is_collected = True


def _entries(page: Any) -> Iterator[Any]:
    return map(from_message, getattr(page, page.DESCRIPTOR.fields[0].name))


def _check_timeout(timeout: float | None) -> float | None:
    if timeout is not None and not (isinstance(timeout, int | float) and 0 < timeout <= TIMEOUT_MAX_S):
        raise InvalidArgument(f"timeout must be a number of seconds, above 0 and at most {TIMEOUT_MAX_S}")
    return timeout
