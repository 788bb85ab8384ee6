"""A one-node cluster's ports, and just enough protobuf and HTTP/2 to leave requests incomplete."""

import contextlib
import json
import os
import socket
import ssl
import struct
import subprocess
import threading
import urllib.request
from pathlib import Path

import grpc

KIB, MIB = 1 << 10, 1 << 20
ROOT = "callers/endpoint-root.pem"
CRYPTO = "/twinkeep.v1.CryptoService"
KEY = os.environ["KEY"]


def shell(script):
    return subprocess.run(
        ["bash", "-ec", script], check=True, stdout=subprocess.PIPE, text=True
    ).stdout.strip()


NODE = json.loads(shell("twinkeep dev status --output json"))["nodes"][0]
GRPC, HTTPS, PEER, METRICS = (os.environ[name] for name in ("GRPC", "HTTPS", "PEER", "METRICS"))


def metric(name):
    """Returns the sum of the series that start with `twinkeep_api_` and the name."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    lines = opener.open(f"http://{METRICS}/metrics", timeout=30).read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"twinkeep_api_{name}"))


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, data):
    return bytes([number << 3 | 2]) + varint(len(data)) + data


def encrypt_request(size=1):
    return field(1, KEY.encode()) + field(2, bytes(size))


def channel(token=None):
    """Returns a channel with its own connection, for `app` or the holder of a token."""
    root = Path(ROOT).read_bytes()
    if token:
        bearer = grpc.access_token_call_credentials(token)
        credentials = grpc.composite_channel_credentials(grpc.ssl_channel_credentials(root), bearer)
    else:
        identity = (Path(f"callers/app.{end}").read_bytes() for end in ("key", "pem"))
        credentials = grpc.ssl_channel_credentials(root, *identity)
    options = {"use_local_subchannel_pool": 1, "enable_retries": 0, "enable_http_proxy": 0}
    return grpc.secure_channel(
        GRPC, credentials, [(f"grpc.{name}", value) for name, value in options.items()]
    )


def tcp(address):
    host, port = address.rsplit(":", 1)
    return socket.create_connection((host, int(port)), timeout=30)


def tls(address, protocol, caller=None):
    context = ssl.create_default_context(cafile=ROOT)
    context.set_alpn_protocols([protocol])
    if caller:
        context.load_cert_chain(f"{caller}.pem", f"{caller}.key")
    return context.wrap_socket(tcp(address), server_hostname=address.rsplit(":", 1)[0])


def frame(kind, stream, payload=b"", flags=0):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def frames(connection):
    """Yields the kind, stream and payload of each frame that arrives."""
    with connection.makefile("rb") as file:
        while head := file.read(9):
            yield head[3], int.from_bytes(head[5:], "big"), file.read(int.from_bytes(head[:3], "big"))


def http2(address, caller=None, settings=b""):
    """Opens a connection, and waits for its window of at least 1 MiB."""
    connection = tls(address, "h2", caller)
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, settings))
    next(kind for kind, _, _ in frames(connection) if kind == 8)
    connection.sendall(frame(4, 0, flags=1))
    return connection


def literal(name, value):
    """Encodes a header field whose name is shorter than 127 bytes."""
    length = bytes([len(value)]) if len(value) < 127 else b"\x7f" + varint(len(value) - 127)
    return b"\0%c%b%b%b" % (len(name), name.encode(), length, value.encode())


def headers(stream, path, content_type="application/grpc", *, extra=b"", flags=4):
    fields = {
        ":method": "POST",
        ":scheme": "https",
        ":authority": "node",
        ":path": path,
        "content-type": content_type,
    }
    block = b"".join(literal(name, value) for name, value in fields.items())
    return frame(1, stream, block + extra, flags)


def data(stream, body):
    return b"".join(frame(0, stream, body[at : at + 16 * KIB]) for at in range(0, len(body), 16 * KIB))


def send_all(pairs):
    """Sends each connection its bytes, as far as the receiver takes them."""

    def send(connection, content):
        connection.settimeout(3)
        with contextlib.suppress(OSError):
            connection.sendall(content)

    threads = [threading.Thread(target=send, args=pair) for pair in pairs]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


@contextlib.contextmanager
def growth_under(limit_mib, what, pid=NODE["process"]):
    """Checks the peak of a process's resident memory."""

    def resident_mib():
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") // MIB

    def sample():
        while not done.wait(0.02):
            samples.append(resident_mib())

    samples, done = [resident_mib()], threading.Event()
    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield
    finally:
        done.set()
        sampler.join()
        print(f"{what}: grew by {max(samples) - samples[0]} MiB")
    assert max(samples) - samples[0] < limit_mib
