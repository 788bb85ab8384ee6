"""What a client has in each process: its connections, its view of the nodes and its login."""

import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from ._call import Call
from ._credentials import Credentials, Metadata
from ._endpoint import Endpoint
from ._fence import Fence
from ._login import Login
from ._pool import Pool
from ._renewal import Renewal
from ._request import Kind, Request, prepare
from ._router import Router
from ._session import Session
from ._sign_in import SignIn


@dataclass
class Settings:
    endpoints: list[Endpoint]
    credentials: Credentials
    fence: Fence
    login: Login | SignIn | None
    renewal: Renewal | None
    instance: str | None
    zone: str | None
    discover: bool
    is_closed: bool = False


class Runtime:
    """Background threads refer to this and not to the client, which can therefore be collected."""

    def __init__(self, settings: Settings, parent: "Runtime | None") -> None:
        self._instance = settings.instance
        self.router: Router = Router(settings.zone, parent.router.state_index if parent else 0)
        session = Session(settings.login, parent.pool.session if parent else None) if settings.login else None
        self.pool: Pool = Pool(
            settings.endpoints,
            settings.credentials,
            settings.fence,
            session,
            settings.discover,
            parent.pool if parent else None,
        )
        if session:
            self.pool.tasks.append(partial(session.run, self._send_for_task))
        if settings.renewal:
            self.pool.tasks.append(partial(settings.renewal.run, self._send_for_task, self.pool.closed))
        if settings.is_closed:
            self.pool.closed.set()

    def _send_for_task(
        self, method: str, values: dict[str, Any], authorization: Metadata, timeout: float
    ) -> Any:
        """Makes a login or a renewal. As a write it waits for all its attempts, one of which may have used
        up a secret id, before it reports a refusal.
        """
        name = f"twinkeep.v1.{method}"
        request = Request(name, Kind.WRITE, prepare(name, Kind.WRITE, values, self._instance), 0)
        return wait(lambda wake: Call(self.pool, self.router, request, timeout, wake, authorization))


def wait(start: Callable[[Callable[[], None]], Call]) -> Any:
    """Starts a call with a function that wakes this thread, and returns its response."""
    # Not an Event, whose inner lock stays held if a signal handler raises at the wrong moment.
    asleep = threading.Lock()
    asleep.acquire()

    def wake() -> None:
        with suppress(RuntimeError):
            asleep.release()

    with start(wake) as call:
        while (seconds := call.step()) is not None:
            asleep.acquire(timeout=max(seconds, 0))
        return call.response
