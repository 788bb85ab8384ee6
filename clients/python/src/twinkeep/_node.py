"""The connection to one node, and that node's health."""

import logging
import ssl
import threading
import time
from contextlib import suppress
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from ._channel import Channel
from ._endpoint import Endpoint
from ._fence import Fence
from ._schema import message_class
from .errors import Error

log = logging.getLogger("twinkeep")

AVOID_S = 1.0
SLOW_S = 1.0
HEALTH_RETRY_S = 0.25
_SERVING = 1
_HEALTH_PATH = "/grpc.health.v1.Health/Watch"


@dataclass(frozen=True)
class NodeStatus:
    """The client's view of a node."""

    address: str
    zone: str | None
    healthy: bool
    leader: bool
    attempts: int
    """Attempts sent to this node, including retries and hedges."""


class Node:
    def __init__(self, endpoint: Endpoint, tls: ssl.SSLContext, fence: Fence) -> None:
        self.address = endpoint.address
        self.zone = endpoint.zone
        self.is_healthy: bool | None = None
        self.is_leader = False
        self.is_draining = False
        self.avoid_until = 0.0
        self.slow_until = 0.0
        self.attempts = 0
        self.open_attempts = 0
        self.channel = Channel(endpoint, tls, fence)
        threading.Thread(target=self._watch_health, name="twinkeep-health", daemon=True).start()

    def avoid(self) -> None:
        """Sends calls elsewhere for a moment, after a failure or a slow or stale response."""
        self.avoid_until = time.monotonic() + AVOID_S

    def mark_slow(self) -> None:
        """Sends calls elsewhere for a moment, after the node shed one."""
        self.slow_until = time.monotonic() + SLOW_S

    def status(self) -> NodeStatus:
        return NodeStatus(self.address, self.zone, bool(self.is_healthy), self.is_leader, self.attempts)

    def close(self) -> None:
        self.channel.close()

    def _watch_health(self) -> None:
        request = message_class("standard.HealthCheckRequest")(service="twinkeep.v1.CryptoService")
        parse = message_class("standard.HealthCheckResponse").FromString
        while not self.channel.closed.is_set():
            with suppress(Error, DecodeError):
                for response in self.channel.watch(_HEALTH_PATH, request.SerializeToString(), ()):
                    if parse(response).status != _SERVING:
                        break  # A node that is shutting down waits for open streams.
                    self._set_health(True)
            self._set_health(False)
            self.channel.closed.wait(HEALTH_RETRY_S)

    def _set_health(self, is_healthy: bool) -> None:
        if is_healthy != self.is_healthy and not self.channel.closed.is_set():
            log.info("node %s is %s", self.address, "healthy" if is_healthy else "unhealthy")
        self.is_healthy = is_healthy
