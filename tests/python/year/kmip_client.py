"""Creates and fetches one key through the agent's KMIP port."""

import socket
import ssl
import struct

STRUCTURE, INTEGER, ENUMERATION, TEXT = 1, 2, 5, 7
CREATE, GET = 1, 10
RESULT_STATUS, UNIQUE_IDENTIFIER, KEY_MATERIAL = 0x7F, 0x94, 0x43


def item(tag: int, kind: int, *parts: bytes) -> bytes:
    value = b"".join(parts)
    return struct.pack(">HBBI", 0x4200, tag, kind, len(value)) + value + bytes(-len(value) % 8)


def number(tag: int, kind: int, value: int) -> bytes:
    return item(tag, kind, value.to_bytes(4))


def call(operation: int, *payload: bytes) -> dict[int, bytes]:
    """Returns the response's values by their tags."""
    version = item(0x69, STRUCTURE, number(0x6A, INTEGER, 1), number(0x6B, INTEGER, 2))
    header = item(0x77, STRUCTURE, version, number(0x0D, INTEGER, 1))
    batch = item(0x0F, STRUCTURE, number(0x5C, ENUMERATION, operation), item(0x79, STRUCTURE, *payload))
    tls = ssl.create_default_context(cafile="agent/kmip-server.pem")
    tls.load_cert_chain("agent/kmip-client.pem", "agent/kmip-client.key")
    address = ("127.0.0.1", 5696)
    with tls.wrap_socket(socket.create_connection(address, 60), server_hostname=address[0]) as connection:
        connection.sendall(item(0x78, STRUCTURE, header, batch))
        with connection.makefile("rb") as stream:
            rest = stream.read(int.from_bytes(stream.read(8)[4:]))
    values = {}
    while rest:
        _, tag, kind, length = struct.unpack(">HBBI", rest[:8])
        values[tag] = rest[8 : 8 + length]
        rest = rest[8 if kind == STRUCTURE else 8 + length + -length % 8 :]
    assert values[RESULT_STATUS] == bytes(4), values
    return values


def create() -> bytes:
    settings = [
        (b"Cryptographic Algorithm", ENUMERATION, 3),
        (b"Cryptographic Length", INTEGER, 256),
        (b"Cryptographic Usage Mask", INTEGER, 12),
    ]
    attributes = [
        item(0x08, STRUCTURE, item(0x0A, TEXT, name), number(0x0B, kind, value))
        for name, kind, value in settings
    ]
    return call(CREATE, number(0x57, ENUMERATION, 2), item(0x91, STRUCTURE, *attributes))[UNIQUE_IDENTIFIER]


def get(identifier: bytes) -> bytes:
    return call(GET, item(UNIQUE_IDENTIFIER, TEXT, identifier))[KEY_MATERIAL]
