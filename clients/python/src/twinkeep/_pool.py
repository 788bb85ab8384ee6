"""Keeps the set of nodes current, from the configured endpoints, DNS and the cluster's topology."""

import atexit
import queue
import random
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import grpc

from . import _fork
from ._credentials import Credentials, Metadata
from ._endpoint import Endpoint
from ._node import Node, log
from ._schema import message_class
from ._session import Session
from .errors import ConfigError

NODES_MAX = 64
RELOAD_S = 5.0
RESOLVE_S = 3.0
TOPOLOGY_RETRY_S = 0.25
TOPOLOGY_REFUSED_RETRY_S = 30.0
# A stream also ends with its token, which a login soon replaces.
TOPOLOGY_LOGIN_RETRY_S = 5.0
_REFUSALS = (
    grpc.StatusCode.PERMISSION_DENIED,
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.UNIMPLEMENTED,
)


class Pool:
    def __init__(
        self, endpoints: list[Endpoint], credentials: Credentials, session: Session | None, discover: bool
    ) -> None:
        if not 1 <= len(endpoints) <= NODES_MAX:
            raise ConfigError(f"endpoints must list 1 to {NODES_MAX} addresses")
        self.credentials = credentials
        self.session = session
        # Each runs in its own thread from the first call until `closed` is set.
        self.tasks: list[Callable[[], None]] = []
        # Replaced as a whole, so readers need no lock.
        self.nodes: list[Node] = []
        self.dns_error = "the endpoints' names have not resolved"
        self._resolved = {endpoint: [endpoint] if endpoint.is_ip else [] for endpoint in endpoints}
        self._topology = message_class("twinkeep.v1.WatchTopologyResponse")()
        self._discover = discover
        # An instance's name selects that instance. Calls to a bare address would lose the selection.
        self._adds_nodes = not any(".cryptoservice.kms." in endpoint.host for endpoint in endpoints)
        self._lock = threading.Lock()
        self.closed = threading.Event()
        self._close_requests: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._is_started = False

    def ensure_started(self) -> None:
        """Connects on first use, so that an unused client can be inherited by forked workers."""
        _fork.check()
        with self._lock:
            if self.closed.is_set():
                raise ConfigError("the client is closed")
            if self._is_started:
                return
            self._is_started = True
            _fork.claim_grpc()
            self._reload()
            self._update()
            atexit.register(self.close)
            tasks = [self._follow_credentials, *self.tasks]
            tasks += [
                partial(self._follow_dns, endpoint) for endpoint in self._resolved if not endpoint.is_ip
            ]
            if self._discover:
                tasks.append(self._follow_topology)
            for task in tasks:
                threading.Thread(target=task, name="twinkeep-pool", daemon=True).start()

    def close(self) -> None:
        if _fork.is_grpc_inherited():
            return
        self.closed.set()
        self.close_soon()
        if self.session:
            self.session.close()
        with self._lock:
            self._replace([])
        atexit.unregister(self.close)

    def close_soon(self) -> None:
        """Takes no lock, so the garbage collector can call it from any thread."""
        self._close_requests.put(None)

    def _update(self, *, reconnect: bool = False) -> None:
        """Rebuilds the node list. The caller holds the lock."""
        if self.closed.is_set():
            return
        wanted = {endpoint.address: endpoint for found in self._resolved.values() for endpoint in found}
        members = {member.address: member for member in self._topology.endpoints}
        for address in members if self._adds_nodes else ():
            with suppress(ConfigError):
                wanted.setdefault(address, Endpoint.parse(address))
        existing = {} if reconnect else {node.address: node for node in self.nodes}
        nodes = []
        for endpoint in list(wanted.values())[:NODES_MAX]:
            node = existing.get(endpoint.address) or Node(endpoint, self.credentials.tls())
            member = members.get(node.address)
            node.zone = endpoint.zone or (member.zone if member else None)
            node.is_draining = bool(member and member.draining)
            node.is_leader = bool(member and member.node_id == self._topology.leader_node_id)
            nodes.append(node)
        self._replace(nodes)

    def _replace(self, nodes: list[Node]) -> None:
        removed, self.nodes = set(self.nodes) - set(nodes), nodes
        for node in removed:
            node.close()

    def _reload(self) -> bool:
        try:
            return self.credentials.reload()
        except ConfigError as error:
            log.warning("keeping the previous credentials: %s", error)
            return False

    def _follow_credentials(self) -> None:
        while True:
            with suppress(queue.Empty):
                self._close_requests.get(timeout=RELOAD_S)
                return self.close()
            if self._reload():
                with self._lock:
                    self._update(reconnect=True)

    def _follow_dns(self, endpoint: Endpoint) -> None:
        while not self.closed.is_set():
            try:
                found = endpoint.resolve()
            except (OSError, UnicodeError) as error:
                # The last addresses stay in use: the DNS server may have been in the lost zone.
                self.dns_error = f"cannot resolve {endpoint.host}: {error}"
            else:
                with self._lock:
                    self._resolved[endpoint] = found
                    self._update()
            self.closed.wait(RESOLVE_S)

    def _follow_topology(self) -> None:
        while not self.closed.is_set():
            pause = TOPOLOGY_RETRY_S
            try:
                nodes = [node for node in self.nodes if node.is_healthy is not False] or self.nodes
                metadata = self.session.metadata() if self.session else self.credentials.metadata
                if nodes and (metadata or not self.session):
                    self._read_topology(random.choice(nodes).channel, metadata)
            except grpc.RpcError as error:
                log.debug("cannot watch the topology: %s", error.details())
                if self.session and error.code() == grpc.StatusCode.UNAUTHENTICATED:
                    pause = TOPOLOGY_LOGIN_RETRY_S
                elif error.code() in _REFUSALS:
                    pause = TOPOLOGY_REFUSED_RETRY_S
            except ValueError:
                pass  # The channel was closed.
            self.closed.wait(pause)

    def _read_topology(self, channel: Any, metadata: Metadata) -> None:
        parse = type(self._topology).FromString
        watch = channel.unary_stream("/twinkeep.v1.ClusterService/WatchTopology", None, parse)
        for topology in watch(b"", metadata=metadata):
            with self._lock:
                if topology.state_index >= self._topology.state_index:
                    self._topology = topology
                    self._update()
