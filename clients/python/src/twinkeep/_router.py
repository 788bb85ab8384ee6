"""What a client's calls share: the choice of node, hedge delays, the retry budget and the state index."""

import random
import threading
import time
from collections import defaultdict, deque

from ._node import Node
from ._request import Kind, Request

BUDGET_MAX = 1500.0
BUDGET_REFUND = 0.1
LATENCY_SAMPLES = 100


class Router:
    def __init__(self, zone: str | None, state_index: int) -> None:
        self.state_index = state_index
        self._zone = zone
        self._lock = threading.Lock()
        # One budget for each kind: during an election all writes are hedged, just when crypto needs its own.
        self._budgets = dict.fromkeys(Kind, BUDGET_MAX)
        self._latencies: dict[str, deque[float]] = defaultdict(lambda: deque(maxlen=LATENCY_SAMPLES))

    def acquire(self, candidates: list[Node], tried: list[Node], kind: Kind) -> Node:
        """Chooses the node for an attempt. `release` must follow."""
        now = time.monotonic()
        zones = [node.zone for node in tried]

        def cost(node: Node) -> tuple[float, ...]:
            return (
                node.is_healthy is False,
                zones.count(node.zone),
                node.avoid_until > now,
                not (kind is Kind.WRITE and node.is_leader),
                node.slow_until > now,
                node.is_draining,
                self._zone is not None and node.zone != self._zone,
                node.open_attempts,
                random.random(),
            )

        with self._lock:
            node = min(candidates, key=cost)
            node.attempts += 1
            node.open_attempts += 1
        return node

    def release(self, node: Node) -> None:
        with self._lock:
            node.open_attempts -= 1

    def hedge_delay(self, request: Request) -> float:
        """Returns twice the method's recent p95, within the request's bounds."""
        with self._lock:
            samples = sorted(self._latencies[request.path])
        delay = 2 * samples[len(samples) * 95 // 100] if samples else request.hedge_max
        return min(max(delay, request.hedge_min), request.hedge_max)

    def spend(self, kind: Kind) -> bool:
        """Pays for an extra attempt, if the budget allows one."""
        with self._lock:
            if self._budgets[kind] < 1:
                return False
            self._budgets[kind] -= 1
            return True

    def observe(self, state_index: int) -> None:
        with self._lock:
            self.state_index = max(self.state_index, state_index)

    def succeeded(self, request: Request, seconds: float) -> None:
        with self._lock:
            self._budgets[request.kind] = min(self._budgets[request.kind] + BUDGET_REFUND, BUDGET_MAX)
            self._latencies[request.path].append(seconds)
