#!/usr/bin/env python3
"""Measure the time that the PKCS#11 module adds to a signature.

Signatures through the module alternate with prepared Sign requests on an open connection to the same agent.
The first instance in TWINKEEP_PKCS11_CONFIG needs a token file, and its first key must be EC_P256.
"""

import argparse
import ctypes
import json
import os
import socket
import statistics
import time
import tomllib
from collections.abc import Callable
from ctypes import addressof, c_ulong
from pathlib import Path

CALLS = 3000
# Positions in CK_FUNCTION_LIST.
INITIALIZE, OPEN_SESSION, FIND_INIT, FIND, SIGN_INIT, SIGN = 1, 13, 27, 28, 43, 44
CKF_SERIAL_SESSION, CKA_LABEL, CKM_ECDSA = 4, 3, 0x1041


def through_module(library: Path, label: str) -> Callable[[], None]:
    table = ctypes.POINTER(c_ulong)()
    ctypes.CDLL(str(library.resolve())).C_GetFunctionList(ctypes.byref(table))

    def call(position: int, *arguments: int) -> None:
        if code := ctypes.CFUNCTYPE(c_ulong, *[c_ulong] * len(arguments))(table[position])(*arguments):
            raise SystemExit(f"function {position} returned {code:#x}")

    session, key, length = c_ulong(), c_ulong(), c_ulong()
    name, buffer = ctypes.create_string_buffer(label.encode()), ctypes.create_string_buffer(64)
    template, mechanism = (c_ulong * 3)(CKA_LABEL, addressof(name), len(label)), (c_ulong * 3)(CKM_ECDSA)
    call(INITIALIZE, 0)
    call(OPEN_SESSION, 0, CKF_SERIAL_SESSION, 0, 0, addressof(session))
    call(FIND_INIT, session.value, addressof(template), 1)
    call(FIND, session.value, addressof(key), 1, addressof(length))
    length.value = len(buffer)

    def sign() -> None:
        call(SIGN_INIT, session.value, addressof(mechanism), key.value)
        call(SIGN, session.value, addressof(buffer), 32, addressof(buffer), addressof(length))

    return sign


def through_socket(path: Path, token: str, key: str) -> Callable[[], None]:
    body = json.dumps({"keyId": key, "message": "A" * 43 + "=", "messageType": "MESSAGE_TYPE_DIGEST"})
    request = (
        f"POST /v1/Sign HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    ).encode()
    stream = socket.socket(socket.AF_UNIX)
    stream.connect(str(path))

    def sign() -> None:
        stream.sendall(request)
        if b'"signature"' not in (response := stream.recv(4096)):
            raise SystemExit(response.decode())

    return sign


def milliseconds(action: Callable[[], None]) -> float:
    began = time.perf_counter()
    action()
    return (time.perf_counter() - began) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("library", type=Path)
    library = parser.parse_args().library
    path = Path(os.environ.get("TWINKEEP_PKCS11_CONFIG", "/etc/twinkeep/pkcs11.toml"))
    config = tomllib.loads(path.read_text())
    instance = config["instance"][0]
    label, token = instance["keys"][0], (path.parent / instance["token-file"]).read_text().strip()
    module = through_module(library, label)
    direct = through_socket(path.parent / config["socket"], token, f"{instance['name']}/alias/{label}")
    pairs = [(milliseconds(module), milliseconds(direct)) for _ in range(CALLS)]
    module_ms, direct_ms = map(statistics.median, zip(*pairs, strict=True))
    print(f"median of {CALLS}: module {module_ms:.3f} ms, socket {direct_ms:.3f} ms")
    print(f"added {module_ms - direct_ms:.3f} ms (target 0.3 ms), ratio {module_ms / direct_ms:.2f}")


if __name__ == "__main__":
    main()
