"""Keeps the set of nodes current, from the configured endpoints, DNS and the cluster's topology."""

import atexit
import random
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError

from . import _fork, errors
from ._channel import Channel
from ._credentials import Credentials, Metadata
from ._endpoint import Endpoint
from ._fence import Fence
from ._node import Node, log
from ._schema import message_class
from ._session import Session
from .errors import ConfigError

NODES_MAX = 64
RELOAD_S = 5.0
# How soon a client that was garbage collected closes its connections.
COLLECTED_S = 0.5
RESOLVE_S = 3.0
TOPOLOGY_RETRY_S = 0.25
TOPOLOGY_REFUSED_RETRY_S = 30.0
# A stream also ends with its token, which a login soon replaces.
TOPOLOGY_LOGIN_RETRY_S = 5.0
_REFUSALS = (errors.PermissionDenied, errors.Unauthenticated, errors.Unimplemented)


class Pool:
    def __init__(
        self,
        endpoints: list[Endpoint],
        credentials: Credentials,
        fence: Fence,
        session: Session | None,
        discover: bool,
        parent: "Pool | None",
    ) -> None:
        """A forked child starts with its parent's addresses: the configured ones may be down by then."""
        self.process = _fork.current()
        self.credentials = credentials
        self._fence = fence
        self.session = session
        # Each runs in its own thread from the first call until `closed` is set.
        self.tasks: list[Callable[[], None]] = []
        # Replaced as a whole, so readers need no lock.
        self.nodes: list[Node] = []
        self.dns_error = "the endpoints' names have not resolved"
        addresses = {endpoint: [endpoint] if endpoint.is_ip else [] for endpoint in endpoints}
        self._resolved: dict[Endpoint, list[Endpoint]] = dict(parent._resolved) if parent else addresses
        self._topology: Any = (
            parent._topology if parent else message_class("twinkeep.v1.WatchTopologyResponse")()
        )
        self._discover = discover
        # An instance's name selects that instance. Calls to a bare address would lose the selection.
        self._adds_nodes = not any(".cryptoservice.kms." in endpoint.host for endpoint in endpoints)
        self._lock = threading.Lock()
        self.closed = _fork.Closed()
        self.is_collected = False
        """Set without a lock, because the garbage collector runs in any thread."""
        self._is_started = False
        self._claims: dict[int, object] = {}

    def ensure_started(self) -> None:
        if self.closed.is_set():
            raise ConfigError("the client is closed")
        if self._is_started:
            return
        with self._lock:
            if self.closed.is_set():
                raise ConfigError("the client is closed")
            if self._is_started:
                return
            self._reload()
            self._update()
            atexit.register(self.close)
            tasks = [self._follow_credentials, *self.tasks]
            tasks += [
                partial(self._follow_dns, endpoint) for endpoint in self._resolved if not endpoint.is_ip
            ]
            if self._discover:
                tasks.append(self._follow_topology)
            for numbered in enumerate(tasks):
                thread = threading.Thread(target=self._run_once, args=numbered, name="twinkeep-pool")
                thread.daemon = True
                thread.start()
            # Last, so that the next call repeats a start that an exception has interrupted.
            self._is_started = True

    def _run_once(self, number: int, task: Callable[[], None]) -> None:
        claim = object()
        if self._claims.setdefault(number, claim) is claim:
            task()

    def close(self) -> None:
        if self.process.is_inherited:
            return
        self.closed.set()
        if self.session:
            self.session.close()
        with self._lock:
            self._replace([])
        atexit.unregister(self.close)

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
            node = existing.get(endpoint.address) or Node(endpoint, self.credentials.tls, self._fence)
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
        reloaded = time.monotonic()
        while not self.closed.wait(min(COLLECTED_S, RELOAD_S)):
            if self.is_collected:
                return self.close()
            if time.monotonic() - reloaded < RELOAD_S:
                continue
            reloaded = time.monotonic()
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
            except (errors.Error, DecodeError) as error:
                log.debug("cannot watch the topology: %s", error)
                if self.session and isinstance(error, errors.Unauthenticated):
                    pause = TOPOLOGY_LOGIN_RETRY_S
                elif isinstance(error, _REFUSALS):
                    pause = TOPOLOGY_REFUSED_RETRY_S
            self.closed.wait(pause)

    def _read_topology(self, channel: Channel, metadata: Metadata) -> None:
        for message in channel.watch("/twinkeep.v1.ClusterService/WatchTopology", b"", metadata):
            topology = type(self._topology).FromString(message)
            with self._lock:
                if topology.state_index >= self._topology.state_index:
                    self._topology = topology
                    self._update()
