"""Keeps one connection to a node open. docs/adr/0112-python-transport.md has the reasons for this design.

Callers send their own requests. One thread connects, reads, pings, and wakes the callers. Classes of the
standard library are looked up when they are used, so that gevent's and eventlet's replacements apply.
"""

import random
import selectors
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from h2.exceptions import H2Error

from . import _fork
from ._connection import Connection
from ._credentials import Metadata
from ._endpoint import Endpoint
from ._fence import Fence
from ._status import from_stream
from ._stream import Broken, Stream

CONNECT_S = 2.0
# A node is pinged after this much silence, and given up if it stays silent for as long again.
PING_S = 1.0
RECONNECT_MIN_S = 0.1
RECONNECT_MAX_S = 1.0
_CLOSED = Broken("the connection was closed")


class Channel:
    def __init__(self, endpoint: Endpoint, tls: ssl.SSLContext, fence: Fence) -> None:
        self.closed = _fork.Closed()
        self._endpoint, self._tls, self._fence = endpoint, tls, fence
        self._process = _fork.current()
        self._lock = self._process.tls_lock
        self._queued: deque[Stream] = deque()
        self._connection: Connection | None = None
        # Writing to it interrupts the thread's wait.
        self._waker: socket.socket | None = None
        # While this is set, calls fail at once, and so go to another node.
        self._failure: Broken | None = None
        threading.Thread(target=self._run, name="twinkeep-channel", daemon=True).start()

    def start(self, stream: Stream) -> None:
        with self._lock:
            if not (failure := self._failure):
                self._queued.append(stream)
                return self._send(None)
        stream.end(replace(failure, was_sent=False))
        stream.wake()

    def cancel(self, stream: Stream) -> None:
        if stream.is_done or self._process.is_inherited:
            return
        with self._lock:
            # If its connection has failed since, the stream's id may belong to another call.
            if stream.is_done:
                return
            with suppress(ValueError):
                self._queued.remove(stream)
            self._send(stream)

    def watch(self, path: str, body: bytes, metadata: Metadata) -> Iterator[bytes]:
        """Yields the messages of a streaming call, and raises its error if it fails."""
        changed = threading.Event()
        stream = Stream(path, body, metadata, None, changed.set)
        self.start(stream)
        try:
            while not self.closed.is_set():
                changed.clear()
                is_done = stream.is_done
                while stream.messages:
                    yield stream.messages.popleft()
                if is_done and stream.is_ok:
                    return
                if is_done:
                    raise from_stream(stream).error
                changed.wait()
        finally:
            self.cancel(stream)

    def close(self) -> None:
        self.closed.set()
        self._fail(_CLOSED)

    def _send(self, cancelled: Stream | None) -> None:
        """Sends from a caller's thread, which holds the lock."""
        if not (connection := self._connection):
            return
        try:
            if cancelled:
                connection.cancel(cancelled)
            if connection.is_ready:
                connection.send(self._queued)
        except (OSError, H2Error) as error:
            self._fail(_broken(error, connection))
        except BaseException:
            # An exception from a signal handler can leave half a frame behind.
            self._fail(Broken("a call was interrupted"))
            raise
        if connection.unsent:
            self._wake_thread()

    def _wake_thread(self) -> None:
        if self._waker:
            with suppress(OSError):
                self._waker.send(b"\0")

    def _fail(self, failure: Broken) -> None:
        """Drops the connection and ends all calls."""
        with self._lock:
            streams = {*self._queued, *(self._connection.streams.values() if self._connection else ())}
            self._queued.clear()
            self._connection, self._failure = None, failure
            self._wake_thread()
            for stream in streams:
                stream.end(replace(failure, was_sent=bool(stream.id)))
        for stream in streams:
            stream.wake()

    def _run(self) -> None:
        pause = RECONNECT_MIN_S
        while not self.closed.is_set():
            connection, started = None, time.monotonic()
            try:
                with self._connect() as sock:
                    with self._lock:
                        if self.closed.is_set():
                            return
                        connection = Connection(sock, self._endpoint, self._tls, self._fence)
                        self._connection = connection
                    self._serve(sock, connection)
            except Exception as error:  # If this thread ended, the node would never be used again.
                if not self._process.is_inherited:
                    self._fail(_broken(error, connection))
            if connection and connection.is_ready and time.monotonic() - started > RECONNECT_MAX_S:
                pause = RECONNECT_MIN_S
                continue
            self.closed.wait(pause * random.uniform(0.5, 1))
            pause = min(2 * pause, RECONNECT_MAX_S)

    def _connect(self) -> socket.socket:
        address = (self._endpoint.host, self._endpoint.port)
        if not self._endpoint.is_ip:
            return socket.create_connection(address, CONNECT_S)
        sock = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
        try:
            sock.settimeout(CONNECT_S)
            sock.connect(address)
        except BaseException:
            sock.close()
            raise
        return sock

    def _serve(self, sock: socket.socket, connection: Connection) -> None:
        """Returns when the connection was dropped, and raises if it fails."""
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        woken, waker = socket.socketpair()
        with woken, waker, selectors.DefaultSelector() as selector:
            for one in (sock, woken, waker):
                one.setblocking(False)
            selector.register(woken, selectors.EVENT_READ)
            selector.register(sock, awaited := selectors.EVENT_READ)
            self._waker = waker
            try:
                for wait in self._exchange(connection):
                    wanted = selectors.EVENT_READ | (selectors.EVENT_WRITE if connection.unsent else 0)
                    if wanted != awaited:
                        selector.modify(sock, awaited := wanted)
                    ready = selector.select(wait)
                    if self._process.is_inherited:
                        return
                    if any(key.fileobj is woken for key, _ in ready):
                        with suppress(BlockingIOError):
                            woken.recv(4096)
            finally:
                if not self._process.is_inherited:
                    with self._lock:
                        self._waker = None
                    # Forked children have copies of the socket, so closing it would not disconnect.
                    with suppress(OSError):
                        sock.shutdown(socket.SHUT_RDWR)

    def _exchange(self, connection: Connection) -> Iterator[float]:
        """Receives and sends, and yields the longest time to wait for the socket."""
        due, is_pinged = time.monotonic() + CONNECT_S, False
        while True:
            changed: list[Stream] = []
            try:
                with self._lock:
                    if self._connection is not connection:
                        return
                    # Reading comes first: if this process was paused, the response is already here.
                    has_data, now = connection.receive(changed), time.monotonic()
                    if has_data and connection.is_ready:
                        self._failure, due, is_pinged = None, now + PING_S, False
                    elif now >= due and not has_data:
                        if is_pinged or not connection.is_ready:
                            raise TimeoutError("the node does not respond")
                        connection.ping()
                        due, is_pinged = now + PING_S, True
                    connection.send(self._queued)
            finally:
                for stream in changed:
                    stream.wake()
            yield max(due - now, 0)


def _broken(error: Exception, connection: Connection | None) -> Broken:
    is_ready = bool(connection and connection.is_ready)
    is_lost = isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError)
    text = f"{'the connection failed' if is_ready else 'cannot connect'}: {error or type(error).__name__}"
    return Broken(text, is_tls=isinstance(error, ssl.SSLError) and not is_ready and not is_lost)
