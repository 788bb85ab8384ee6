"""gRPC over HTTP/2 over TLS, on one non-blocking socket.

Nothing here waits or takes a lock: `Channel` does both. TLS runs on memory buffers, so that one thread can
send while another waits for the socket, and so that it works with green sockets.
"""

import socket
import ssl
from collections import deque
from contextlib import suppress
from typing import Any

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import StreamClosedError
from h2.settings import SettingCodes

from ._endpoint import Endpoint
from ._fence import Fence, Incarnation, incarnation_of
from ._stream import Broken, HeaderEncoder, Stream

READ_BYTES = 64 << 10
WINDOW_BYTES = 8 << 20
# The client builds all request headers itself, and only looks up those of responses.
_CONFIG = H2Configuration(
    validate_outbound_headers=False,
    normalize_outbound_headers=False,
    validate_inbound_headers=False,
    normalize_inbound_headers=False,
)


class Connection:
    def __init__(
        self, sock: socket.socket, endpoint: Endpoint, context: ssl.SSLContext, fence: Fence
    ) -> None:
        self.is_ready = False
        """Whether the node has sent its settings. In TLS 1.3, only that shows that it accepts the caller."""
        self.unsent = bytearray()
        """Encrypted bytes that the socket had no room for."""
        self.streams: dict[int, Stream] = {}
        self._socket = sock
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        name = endpoint.name or endpoint.host
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
        self._has_keys = False
        self._fence = fence
        self._incarnation: Incarnation | None = None
        self._authority = f"{name}:{endpoint.port}" if endpoint.name else endpoint.address
        self._uploads: list[Stream] = []
        self._h2 = H2Connection(_CONFIG)
        self._h2.encoder = HeaderEncoder()  # type: ignore[assignment]
        self._h2.initiate_connection()
        self._h2.update_settings(
            {SettingCodes.ENABLE_PUSH: 0, SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES}
        )
        self._h2.increment_flow_control_window(WINDOW_BYTES)

    def ping(self) -> None:
        self._h2.ping(bytes(8))

    def cancel(self, stream: Stream) -> None:
        if self.streams.pop(stream.id, None):
            with suppress(StreamClosedError):
                self._h2.reset_stream(stream.id, ErrorCodes.CANCEL)

    def send(self, queued: deque[Stream]) -> None:
        """Starts queued calls and sends as much as the node's limits and the socket allow."""
        h2 = self._h2
        # Another connection may have reached a newer incarnation since.
        self._fence.admit(self._incarnation)
        while queued and self.is_ready and len(self.streams) < h2.remote_settings.max_concurrent_streams:
            self._open(queued[0])
            queued.popleft()
        self._uploads = [
            stream for stream in self._uploads if stream.id in self.streams and self._upload(stream)
        ]
        if not self._has_keys:
            with suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
                # Before the caller's certificate is sent.
                self._incarnation = incarnation_of(self._tls.getpeercert())
                self._fence.admit(self._incarnation)
                self._has_keys = True
        if self._has_keys and (data := h2.data_to_send()):
            self._tls.write(data)
        self.unsent += self._outgoing.read()
        if self.unsent:
            with suppress(BlockingIOError):
                del self.unsent[: self._socket.send(self.unsent)]

    def receive(self, changed: list[Stream]) -> bool:
        """Reads the socket and returns whether it had data. Adds the streams to wake to `changed`."""
        self._fence.admit(self._incarnation)
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return False
        if not data:
            raise ConnectionError("the node closed the connection")
        self._incoming.write(data)
        with suppress(ssl.SSLWantReadError):
            while self._has_keys and (self._incoming.pending or self._tls.pending()):
                if not (plain := self._tls.read(READ_BYTES)):
                    raise ConnectionError("the node closed the connection")
                for event in self._h2.receive_data(plain):
                    self._handle(event, changed)
        return True

    def _open(self, stream: Stream) -> None:
        # After 2**30 calls this raises, and the channel opens a new connection.
        stream.id = self._h2.get_next_available_stream_id()
        self.streams[stream.id] = stream
        self._uploads.append(stream)
        headers = (
            (":method", "POST"),
            (":scheme", "https"),
            (":path", stream.path),
            (":authority", self._authority),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            *stream.metadata,
        )
        self._h2.send_headers(stream.id, [(name.encode(), value.encode()) for name, value in headers])

    def _upload(self, stream: Stream) -> bool:
        """Sends what flow control allows, and returns whether more is left."""
        h2 = self._h2
        while stream.unsent:
            size = min(h2.local_flow_control_window(stream.id), h2.max_outbound_frame_size)
            if size <= 0:
                return True
            part, stream.unsent = stream.unsent[:size], stream.unsent[size:]
            h2.send_data(stream.id, bytes(part), end_stream=not stream.unsent)
        return False

    def _handle(self, event: Any, changed: list[Stream]) -> None:
        if isinstance(event, events.DataReceived):
            self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, events.RemoteSettingsChanged):
            self.is_ready = True
        elif isinstance(event, events.ConnectionTerminated):
            # h2 cannot finish the open calls after a GOAWAY. They are repeated like those of a lost node.
            raise ConnectionError("the node is closing the connection")
        stream = self.streams.get(getattr(event, "stream_id", 0))
        if not stream:
            return
        if isinstance(event, events.ResponseReceived | events.TrailersReceived):
            stream.headers.update(event.headers)
        elif isinstance(event, events.DataReceived):
            if not stream.receive(event.data):
                self._end(stream, Broken("the response is not a gRPC message of up to 32 MiB"), changed)
            elif stream.is_watch:
                changed.append(stream)
        elif isinstance(event, events.StreamEnded):
            self._end(stream, None, changed)
        elif isinstance(event, events.StreamReset):
            was_sent = event.error_code != ErrorCodes.REFUSED_STREAM
            self._end(stream, Broken("the node reset the call", was_sent), changed)

    def _end(self, stream: Stream, broken: Broken | None, changed: list[Stream]) -> None:
        if broken or stream.unsent:
            self.cancel(stream)
        self.streams.pop(stream.id, None)
        stream.end(broken)
        changed.append(stream)
