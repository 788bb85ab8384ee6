"""The connection to one node, and that node's health."""

import logging
import threading
import time
from dataclasses import dataclass
from typing import Any

import grpc

from ._endpoint import Endpoint
from ._schema import message_class

log = logging.getLogger("twinkeep")

AVOID_S = 1.0
SLOW_S = 1.0
HEALTH_RETRY_S = 0.25
_SERVING = 1
_OPTIONS = {
    "grpc.enable_retries": 0,
    "grpc.enable_http_proxy": 0,
    "grpc.use_local_subchannel_pool": 1,
    # The health stream stays open, so pings also find a silent node while the client is idle.
    "grpc.keepalive_time_ms": 1000,
    "grpc.keepalive_timeout_ms": 1000,
    "grpc.http2.ping_timeout_ms": 1000,
    "grpc.http2.max_pings_without_data": 0,
    # Despite its name, this is the connect timeout.
    "grpc.min_reconnect_backoff_ms": 2000,
    "grpc.initial_reconnect_backoff_ms": 100,
    "grpc.max_reconnect_backoff_ms": 1000,
    # A page of 1,000 keys with long descriptions exceeds the default of 4 MiB.
    "grpc.max_receive_message_length": 32 << 20,
}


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
    def __init__(self, endpoint: Endpoint, tls: grpc.ChannelCredentials) -> None:
        self.address = endpoint.address
        self.zone = endpoint.zone
        self.is_healthy: bool | None = None
        self.is_leader = False
        self.is_draining = False
        self.avoid_until = 0.0
        self.slow_until = 0.0
        self.attempts = 0
        self.open_attempts = 0
        options: dict[str, int | str] = dict(_OPTIONS)
        if endpoint.name:
            options["grpc.ssl_target_name_override"] = endpoint.name
        scheme = "dns:///" if not endpoint.is_ip else "ipv6:" if ":" in endpoint.host else "ipv4:"
        self.channel: Any = grpc.secure_channel(scheme + self.address, tls, list(options.items()))
        self._closed = threading.Event()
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
        self._closed.set()
        self.channel.close()

    def _watch_health(self) -> None:
        request = message_class("standard.HealthCheckRequest")(service="twinkeep.v1.CryptoService")
        parse = message_class("standard.HealthCheckResponse").FromString
        while not self._closed.is_set():
            try:
                watch = self.channel.unary_stream("/grpc.health.v1.Health/Watch", None, parse)
                responses = watch(request.SerializeToString())
                for response in responses:
                    self._set_health(response.status == _SERVING)
                    if not self.is_healthy:
                        # A node that is shutting down waits for open streams.
                        responses.cancel()
            except (grpc.RpcError, ValueError):  # A closed channel raises ValueError.
                self._set_health(False)
            self._closed.wait(HEALTH_RETRY_S)

    def _set_health(self, is_healthy: bool) -> None:
        if is_healthy != self.is_healthy and not self._closed.is_set():
            log.info("node %s is %s", self.address, "healthy" if is_healthy else "unhealthy")
        self.is_healthy = is_healthy
