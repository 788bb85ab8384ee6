"""The attempts of one call: retries and hedges. The README's "Failover" section has the rules.

A call never blocks. The blocking and asyncio clients both run `step` whenever `wake` is called or the
time that it returned has passed.
"""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self

from . import errors
from ._credentials import Metadata
from ._node import Node
from ._pool import Pool
from ._request import Kind, Request, explain
from ._router import Router
from ._status import Failure, from_item, from_stream
from ._stream import Stream

OPEN_MAX = 3
# Leaves room for the other zone while the nodes of a partitioned zone hold a write.
OPEN_PER_ZONE_MAX = 2
REFUSALS_MAX = 3
# After this many sheds a call waits: all nodes may be slow.
SHEDS_MAX = 2
PAUSE_MIN_S = 0.02
PAUSE_MAX_S = 0.2
# How long a refused write waits for its other attempts if its outcome is already unknown.
SETTLE_S = 0.3
# A rate-limited call is retried only with this much time left: a write that times out has an unknown outcome.
RATE_LIMITED_TIME_LEFT_MIN_S = 0.25
# The default timeout of a revocation that is stored, but not in force yet. It outlasts the grace period.
REVOCATION_TIMEOUT_S = 60.0
_MAY_SHED = (("x-twinkeep-may-shed", "1"),)
_RETRIED_WRITES = (errors.Unavailable, errors.DataLoss)
_RETRIED_READS = (*_RETRIED_WRITES, errors.Aborted, errors.Internal)


@dataclass(frozen=True, repr=False)
class _Attempt:
    stream: Stream
    started: float
    may_shed: bool
    authorization: Metadata


class Call:
    def __init__(
        self,
        pool: Pool,
        router: Router,
        request: Request,
        timeout: float | None,
        wake: Callable[[], None],
        authorization: Metadata | None = None,
    ) -> None:
        """`authorization` replaces the client's own header, for logins and renewals."""
        self._authorization = authorization
        self._session = pool.session if authorization is None else None
        self._refused_token: Metadata | None = None
        self._awaits_login = False
        self.response: Any = None
        self._pool, self._router, self._request, self._wake = pool, router, request, wake
        self._is_write = request.kind is Kind.WRITE
        self._has_default_timeout = timeout is None
        self._timeout = timeout or request.timeout
        self._deadline = time.monotonic() + self._timeout
        self._hedge_delay = router.hedge_delay(request)
        self._next_at = 0.0
        self._throttled_until = 0.0
        self._pause = PAUSE_MIN_S
        self._open: dict[Node, _Attempt] = {}
        # A round tries each node once.
        self._round: list[Node] = []
        self._is_hedge = False
        self._tls_failures: set[Node] = set()
        self._refusals = 0
        self._sheds = 0
        self._maybe_done = False
        self._is_final = False
        self._is_settling = False
        self._error: errors.Error | None = None

    def step(self) -> float | None:
        """Returns the seconds to wait, or None once `response` is ready. Raises if the call has failed."""
        self._pool.ensure_started()
        for node, attempt in list(self._open.items()):
            if attempt.stream.is_done:
                del self._open[node]
                self._router.release(node)
                if self._judge(node, attempt):
                    return None
        now = time.monotonic()
        if self._is_settling and self._maybe_done:
            self._deadline = min(self._deadline, now + SETTLE_S)
        if now >= self._deadline or (self._is_final and not self._open):
            if self.response is None:
                raise self._final_error()
            return None
        if self._is_final:
            return self._deadline - now
        if now >= self._next_at:
            authorization = self._authorize()
            self._awaits_login = authorization is None
            if authorization is None:
                return self._deadline - now
            self._start_attempt(now, authorization)
        return min(self._next_at, self._deadline) - now

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        """Cancels the open attempts, and tells the caller of a failed write how to repeat it."""
        if isinstance(error, errors.Error):
            error.outcome_unknown = self._is_write and (self._maybe_done or bool(self._open))
            error.idempotency_token = self._request.token
            explain(error, self._request.message)
        if self._pool.process.is_inherited:
            return
        if self._session:
            self._session.release(self._wake)
        while self._open:
            node, attempt = self._open.popitem()
            node.channel.cancel(attempt.stream)
            self._router.release(node)

    def _authorize(self) -> Metadata | None:
        """Returns the header for the next attempt, or None if the call must wait."""
        if not self._session:
            return self._pool.credentials.metadata if self._authorization is None else self._authorization
        try:
            return self._session.acquire(self._wake)
        except errors.Error:
            if self._open:  # An earlier attempt may still succeed.
                return None
            raise

    def _start_attempt(self, now: float, authorization: Metadata) -> None:
        zones = [node.zone for node in self._open if node.zone]
        untried = (node for node in self._pool.nodes if node not in self._round)
        candidates = [node for node in untried if zones.count(node.zone or "") < OPEN_PER_ZONE_MAX]
        if not candidates:
            self._round = list(self._open)
            self._next_at = now + self._pause * random.uniform(0.5, 1)
            self._pause = min(2 * self._pause, PAUSE_MAX_S)
            return
        self._next_at = now + self._hedge_delay
        if len(self._open) >= OPEN_MAX or (self._is_hedge and not self._router.spend(self._request.kind)):
            return
        node = self._router.acquire(candidates, self._round, self._request.kind)
        self._round.append(node)
        may_shed = self._may_shed(node, now)
        metadata = (*authorization, *(_MAY_SHED if may_shed else ()))
        stream = Stream(self._request.path, self._request.body, metadata, self._deadline - now, self._wake)
        self._open[node] = _Attempt(stream, now, may_shed, authorization)
        self._is_hedge = True
        node.channel.start(stream)

    def _may_shed(self, node: Node, now: float) -> bool:
        """A node that is known to be slow is called only for lack of a better one, so it must serve."""
        has_choice = len(self._pool.nodes) > 1 and node.slow_until <= now
        return self._request.kind in (Kind.CRYPTO, Kind.BATCH) and has_choice and self._sheds < SHEDS_MAX

    def _shed(self, node: Node) -> None:
        """Treats the attempt as never made: the next one is free, and may go to the same node."""
        node.mark_slow()
        self._sheds += 1
        self._repeat(node)

    def _repeat(self, node: Node) -> None:
        self._round = [tried for tried in self._round if tried is not node]
        self._is_hedge = False
        self._next_at = self._throttled_until

    def _replaces_token(self, attempt: _Attempt, error: errors.Error) -> bool:
        """Asks for a new token if the node refused this one. A call does so for only one token."""
        if not self._session or not isinstance(error, errors.Unauthenticated):
            return False
        self._refused_token = self._refused_token or attempt.authorization
        if self._refused_token != attempt.authorization:
            return False
        self._session.reject(attempt.authorization)
        return True

    def _judge(self, node: Node, attempt: _Attempt) -> bool:
        """Handles a finished attempt, and returns whether it completes the call."""
        if not attempt.stream.is_ok:
            failure = from_stream(attempt.stream)
            if attempt.may_shed and failure.error.reason == "NODE_SLOW":
                self._shed(node)
            elif self._replaces_token(attempt, failure.error):
                self._repeat(node)
            else:
                self._failed(node, failure)
            return False
        try:
            response = self._request.parse(attempt.stream.messages[0])
        except errors.DataLoss as error:
            self._failed(node, Failure(error, maybe_done=True))
            return False
        self._router.observe(response.state_index)
        is_batch = self._request.kind is Kind.BATCH
        if is_batch and (unserved := _unserved(response)):
            # The best partial response is returned if no node does better.
            if self.response is None or len(unserved) < len(_unserved(self.response)):
                self.response = response
            self._deadline = min(self._deadline, time.monotonic() + 2 * self._request.hedge_max)
            self._failed(node, Failure(unserved[0]))
            return False
        parts = [result.ok for result in response.results] if is_batch else [response]
        if any(getattr(part, "state_age_ms", 0) for part in parts):
            node.avoid()
        for other, pending in self._open.items():
            if pending.started < attempt.started:
                other.avoid()
        self._router.succeeded(self._request, time.monotonic() - attempt.started)
        self.response = response
        return True

    def _failed(self, node: Node, failure: Failure) -> None:
        error, now = failure.error, time.monotonic()
        error.address = node.address
        self._maybe_done |= failure.maybe_done
        if self._is_final:
            return
        if isinstance(error, errors.TlsError):
            self._tls_failures.add(node)
        # A refusal or a certificate error says more than another node's broken connection.
        if not failure.is_transport or isinstance(error, errors.TlsError) or self._error is None:
            self._error = error
        if failure.is_transport or (isinstance(error, errors.Unavailable) and not self._is_write):
            node.avoid()
        if error.reason == "NOT_IN_FORCE" and self._has_default_timeout:
            self._deadline += REVOCATION_TIMEOUT_S - self._timeout
            self._timeout = REVOCATION_TIMEOUT_S

        if failure.is_transport:
            self._is_final = bool(self._tls_failures) and self._tls_failures.issuperset(self._pool.nodes)
        elif isinstance(error, errors.DeadlineExceeded):
            self._is_final = True
        elif error.reason == "RATE_LIMITED" and error.retry_after:
            # The node sets the pace, so these retries are limited only by the deadline.
            self._throttled_until = now + error.retry_after * random.uniform(1, 1.5)
            self._is_final = self._throttled_until + RATE_LIMITED_TIME_LEFT_MIN_S >= self._deadline
            self._round = [tried for tried in self._round if tried is not node]
        elif isinstance(error, errors.ResourceExhausted) and error.retry_after:
            self._throttled_until = now + error.retry_after
            self._is_final = self._throttled_until >= self._deadline or not self._may_retry()
        elif error.reason == "CONCURRENT_CHANGE" and self._is_write and self._may_retry():
            self._is_final = False
        elif isinstance(error, _RETRIED_WRITES if self._is_write else _RETRIED_READS):
            self._is_final = not (self._is_write or self._may_retry())
        else:
            self._is_final = True
            # A refused write waits for its other attempts, one of which may have succeeded.
            self._is_settling = self._is_write
            if not self._is_write:
                self._deadline = now
        self._is_hedge = False
        self._next_at = max(now, self._throttled_until)

    def _may_retry(self) -> bool:
        self._refusals += 1
        return self._refusals < REFUSALS_MAX and self._router.spend(self._request.kind)

    def _final_error(self) -> errors.Error:
        last = self._error
        if last and self._is_final:
            return last
        login_error = self._session.error if self._session and self._awaits_login else None
        last = login_error or last
        cause = "no node responded" if self._pool.nodes else self._pool.dns_error
        if last:
            cause = f"{last.address}: {last.args[0]}" if last.address else last.args[0]
        if self._awaits_login:
            cause = f"cannot sign in: {cause}"
        error = errors.DeadlineExceeded(f"{self._request.name} timed out after {self._timeout:g} s: {cause}")
        if last:
            vars(error).update(vars(last))
        return error


def _unserved(batch: Any) -> list[errors.Error]:
    """Returns the errors of the items that another node may be able to serve."""
    failed = (from_item(result.error) for result in batch.results if not result.HasField("ok"))
    return [error for error in failed if isinstance(error, _RETRIED_READS)]
