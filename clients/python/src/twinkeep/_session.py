"""Keeps a client signed in. docs/adr/0109-clients-keep-themselves-signed-in.md has the rules.

One thread makes all logins and renewals. Calls only take the token, wait for one, or report that a node
refused it. Times are monotonic, so the host's clock does not have to agree with the cluster's.
"""

import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from . import _fork, errors
from ._credentials import Metadata, authorization
from ._login import Login
from ._node import log
from ._sign_in import SignIn

# Makes a call with a method's name, the request's fields, metadata and a timeout.
Send = Callable[[str, dict[str, Any], Metadata, float], Any]

TIMEOUT_S = 10.0
# Calls wait for this renewal, and the login after it needs no leader.
INHERITED_TIMEOUT_S = 2.0
PAUSE_MIN_S = 1.0
PAUSE_UNAVAILABLE_MAX_S = 2.0
PAUSE_REFUSED_MAX_S = 30.0
# A restore ends the tokens of all clients at once.
SPREAD_S = 0.25
_TEMPORARY = (errors.Unavailable, errors.ResourceExhausted, errors.Aborted, errors.Internal, errors.DataLoss)


@dataclass(frozen=True, repr=False)
class _Token:
    metadata: Metadata
    expires: float
    expires_unix_ms: int


class Session:
    def __init__(self, login: Login | SignIn, parent: "Session | None") -> None:
        """A forked child starts with its parent's token, so that it spends no use of the secret id."""
        self.error: errors.Error | None = None
        """Why the last attempt failed."""
        self._login = login
        self._token: _Token | None = parent._token if parent else None
        # The parent may have renewed that token since the fork.
        self._may_be_renewed = bool(self._token)
        # Taken directly: a signal handler's exception could leave the condition's `with` with it held.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._waiters: set[Callable[[], None]] = set()
        self._due: float = parent._due if parent and self._token else 0.0
        self._not_before = 0.0
        self._pause = PAUSE_MIN_S
        self._closed = _fork.Closed()

    def metadata(self) -> Metadata:
        """Returns the header with a valid token, or no header."""
        token = self._token
        return token.metadata if token and time.monotonic() < token.expires else ()

    def acquire(self, wake: Callable[[], None]) -> Metadata | None:
        """Returns the header, or None if the call must wait for `wake`. Raises if the login was refused."""
        with self._lock:
            if metadata := self.metadata():
                return metadata
            if self.error and not isinstance(self.error, _TEMPORARY):
                # Each call needs its own exception, which gets a traceback and a write's token.
                error = type(self.error)(f"cannot sign in: {self.error.args[0]}")
                vars(error).update(vars(self.error))
                raise error
            self._waiters.add(wake)
            return None

    def release(self, wake: Callable[[], None]) -> None:
        with self._lock:
            self._waiters.discard(wake)

    def reject(self, metadata: Metadata) -> None:
        """Replaces a token that a node has refused, unless that has already happened."""
        with self._lock:
            if self._token and self._token.metadata == metadata:
                # In this order, an interruption leaves no client without a token or a login.
                self._changed.notify()
                self._due = max(time.monotonic() + random.uniform(0, SPREAD_S), self._not_before)
                self._token = None

    def close(self) -> None:
        with self._lock:
            self._closed.set()
            self._changed.notify()
            self._wake_calls()

    def run(self, send: Send) -> None:
        while self._wait_until_due():
            try:
                self._succeeded(self._renew(send) or self._sign_in(send))
            except errors.Error as error:
                self._failed(error)

    def _wait_until_due(self) -> bool:
        with self._lock:
            while not self._closed.is_set() and (wait := self._due - time.monotonic()) > 0:
                self._changed.wait(wait)
            return not self._closed.is_set()

    def _renew(self, send: Send) -> _Token | None:
        """Returns the token if its expiry was extended."""
        token = None if isinstance(self._login, SignIn) else self._token
        if not token or ((left := token.expires - time.monotonic()) <= 0 and not self._may_be_renewed):
            return None
        try:
            # The other half of the time is for a login.
            timeout = min(TIMEOUT_S, left / 2) if left > 0 else INHERITED_TIMEOUT_S
            details = send("LoginService.RenewOwnToken", {}, token.metadata, timeout).details
        except errors.Error as error:
            if not self._closed.is_set():
                log.warning("cannot renew the token, signing in again: %s", error)
            if isinstance(error, errors.Unauthenticated):
                self.reject(token.metadata)
            return None
        gain = (details.expires_unix_ms - token.expires_unix_ms) / 1000
        if gain <= 0:
            return None
        # If the cluster's clock has jumped ahead, the gain includes the jump.
        expires = min(token.expires + gain, time.monotonic() + details.ttl_s)
        return _Token(token.metadata, expires, details.expires_unix_ms)

    def _sign_in(self, send: Send) -> _Token:
        if isinstance(self._login, SignIn):
            text, seconds = self._login.token()
            return _Token(authorization("the sign-in", text), time.monotonic() + seconds, 0)
        response = send("LoginService.Login", self._login._read(), (), TIMEOUT_S)
        details = response.details
        log.info("signed in as %s with token %s", details.caller, details.id)
        metadata = authorization("the login's response", response.token)
        return _Token(metadata, time.monotonic() + details.ttl_s, details.expires_unix_ms)

    def _succeeded(self, token: _Token) -> None:
        with self._lock:
            now = time.monotonic()
            self._token, self.error, self._pause = token, None, PAUSE_MIN_S
            self._may_be_renewed = False
            self._not_before = now + PAUSE_MIN_S * random.uniform(0.5, 1)
            self._due = max(now + (token.expires - now) * random.uniform(0.4, 0.6), self._not_before)
            self._wake_calls()

    def _failed(self, error: errors.Error) -> None:
        with self._lock:
            if self._closed.is_set():
                return
            now, pause = time.monotonic(), self._pause
            self._pause = min(2 * pause, PAUSE_REFUSED_MAX_S)
            if isinstance(error, _TEMPORARY):
                pause = min(pause, PAUSE_UNAVAILABLE_MAX_S)
            if self._token and now < self._token.expires:
                # A secret id that is used up leaves only renewals, so try again before the expiry.
                pause = min(pause, max((self._token.expires - now) / 2, PAUSE_MIN_S))
            pause = max(pause * random.uniform(0.5, 1), min(error.retry_after or 0, PAUSE_REFUSED_MAX_S))
            # The traceback's frames hold the secret id.
            self.error = error.with_traceback(None)
            self._due = self._not_before = now + pause
            self._wake_calls()
        log.warning("cannot sign in, trying again in %.1f s: %s", pause, error)

    def _wake_calls(self) -> None:
        while self._waiters:
            self._waiters.pop()()
