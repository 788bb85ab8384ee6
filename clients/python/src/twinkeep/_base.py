"""The clients' settings and lifetime, and the blocking and asyncio ways to wait for a call."""

import asyncio
import queue
import weakref
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Self

from . import _context
from ._call import Call
from ._convert import from_message
from ._credentials import Credentials, Metadata
from ._endpoint import Endpoint
from ._files import StrPath, as_path
from ._login import Login
from ._node import NodeStatus
from ._pool import Pool
from ._request import Kind, Request, to_result
from ._router import Router
from ._session import Session
from .errors import ConfigError, Error, InvalidArgument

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
        zone: str | None = None,
        timeout: float | None = None,
        discover: bool = True,
    ) -> None:
        """Checks the settings. The first call connects.

        Args:
            endpoints: `HOST:PORT` or `ZONE=HOST:PORT`, as a list or separated by commas.
            root: PEM file with the cluster's endpoint root certificate.
            certificate: PEM file with the caller's certificate.
            private_key: PEM file with that certificate's key.
            token: A bearer token or JWT, instead of a certificate.
            token_file: A file with such a token.
            login: An AppRole or a JWT file with which the client keeps itself signed in.
            renew_certificate: Whether to renew the certificate and replace its file.
            zone: The zone to prefer.
            timeout: Seconds for each call, including retries. The default depends on the call.
            discover: Whether to learn nodes, zones and the leader from the cluster.
        """
        listed = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        if login is not None and not isinstance(login, Login):
            raise ConfigError("login must be a twinkeep.Login")
        credentials = Credentials(root, certificate, private_key, token, token_file, login is not None)
        session = Session(login) if login else None
        self._pool = Pool([Endpoint.parse(text) for text in listed], credentials, session, discover)
        self._router = Router(zone)
        # The tasks must not refer to the client, or it would never be collected.
        send = partial(_send_for_task, self._pool, self._router)
        if session:
            self._pool.tasks.append(partial(session.run, send))
        if renew_certificate:
            if certificate is None or private_key is None:
                raise ConfigError("renew_certificate needs certificate and private_key")
            from ._renewal import Renewal  # It needs an optional package.

            renewal = Renewal(as_path("certificate", certificate), as_path("private_key", private_key))
            self._pool.tasks.append(partial(renewal.run, send, self._pool.closed))
        self._timeout = _check_timeout(timeout)
        weakref.finalize(self, self._pool.close_soon)

    @classmethod
    def from_context(
        cls,
        name: str | None = None,
        *,
        config: StrPath | None = None,
        login: Login | None = None,
        renew_certificate: bool = False,
        zone: str | None = None,
        timeout: float | None = None,
        discover: bool = True,
    ) -> Self:
        """Uses the same cluster and caller as `twinkeep --context NAME --config CONFIG`.

        A `login` replaces the context's certificate or token.
        """
        settings = _context.load(name, config)
        if zone:
            settings["zone"] = zone
        if login is not None:
            settings.update(login=login, certificate=None, private_key=None, token_file=None)
        return cls(**settings, renew_certificate=renew_certificate, timeout=timeout, discover=discover)

    @property
    def state_index(self) -> int:
        """The newest state seen. Another client can read it by passing this as `min_state_index`."""
        return self._router.state_index

    def nodes(self) -> list[NodeStatus]:
        """Returns the known nodes; none before the first call."""
        return [node.status() for node in self._pool.nodes]

    @contextmanager
    def _start(
        self, method: str, kind: Kind, values: Values, timeout: float | None, wake: Callable[[], None]
    ) -> Iterator[Call]:
        request = Request(method, kind, values, self.state_index)
        timeout = _check_timeout(timeout) or self._timeout or request.timeout
        self._pool.ensure_started()
        call = Call(self._pool, self._router, request, timeout, wake)
        try:
            yield call
        except Error as error:
            call.annotate(error)
            raise
        finally:
            call.cancel()


class SyncBase(Base):
    def close(self) -> None:
        """Closes the connections. Calls in progress fail."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _send(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        events: queue.SimpleQueue[None] = queue.SimpleQueue()
        with self._start(method, kind, values, timeout, lambda: events.put(None)) as call:
            return _wait(call, events)

    def _call(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        return to_result(kind, self._send(method, kind, values, timeout))

    def _list(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Iterator[Any]:
        while values.get("page_token") != "":
            page = self._send(method, kind, values, timeout)
            yield from _entries(page)
            values["page_token"] = page.next_page_token


class AsyncBase(Base):
    async def close(self) -> None:
        """Closes the connections. Calls in progress fail."""
        await asyncio.to_thread(self._pool.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _send(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        loop, event = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # A cancelled attempt can end after the loop has closed.
                loop.call_soon_threadsafe(event.set)

        with self._start(method, kind, values, timeout, wake) as call:
            while (wait := call.step()) is not None:
                timer = loop.call_later(wait, event.set)
                await event.wait()
                timer.cancel()
                event.clear()
            return call.response

    async def _call(self, method: str, kind: Kind, values: Values, timeout: float | None) -> Any:
        return to_result(kind, await self._send(method, kind, values, timeout))

    async def _list(
        self, method: str, kind: Kind, values: Values, timeout: float | None
    ) -> AsyncIterator[Any]:
        while values.get("page_token") != "":
            page = await self._send(method, kind, values, timeout)
            for entry in _entries(page):
                yield entry
            values["page_token"] = page.next_page_token


def _wait(call: Call, events: queue.SimpleQueue[None]) -> Any:
    while (wait := call.step()) is not None:
        with suppress(queue.Empty):
            events.get(timeout=wait)
    return call.response


def _send_for_task(
    pool: Pool, router: Router, method: str, values: Values, authorization: Metadata, timeout: float
) -> Any:
    """Makes a login or a renewal. As a write it waits for all its attempts, one of which may have used up
    a secret id, before it reports a refusal.
    """
    events: queue.SimpleQueue[None] = queue.SimpleQueue()
    request = Request(f"twinkeep.v1.{method}", Kind.WRITE, values, 0)
    call = Call(pool, router, request, timeout, lambda: events.put(None), authorization)
    try:
        return _wait(call, events)
    finally:
        call.cancel()


def _entries(page: Any) -> Iterator[Any]:
    return map(from_message, getattr(page, page.DESCRIPTOR.fields[0].name))


def _check_timeout(timeout: float | None) -> float | None:
    if timeout is not None and not (isinstance(timeout, int | float) and 0 < timeout <= TIMEOUT_MAX_S):
        raise InvalidArgument(f"timeout must be a number of seconds, above 0 and at most {TIMEOUT_MAX_S}")
    return timeout
