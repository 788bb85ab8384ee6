"""The JSON API, as a running node serves it: routes, fields, enum values and error statuses."""

import json
import os
import ssl
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 30
# Calls whose HTTP status and error reason are recorded: the caller, the RPC and the body.
ERRORS = {
    "anonymous": (None, "ListKeys", "{}"),
    "denied": ("admin", "CreateKey", '{"spec": "KEY_SPEC_AES_256"}'),
    "malformed": ("app", "ListKeys", "{"),
    "unknown-field": ("app", "ListKeys", '{"noSuchField": 1}'),
    "unknown-key": ("app", "DescribeKey", '{"keyId": "alias/missing"}'),
    "name-in-use": ("admin", "CreateInstance", '{"name": "main", "type": "INSTANCE_TYPE_SOFTWARE"}'),
}


class Node:
    """The first node of a development cluster."""

    def __init__(self, home: Path) -> None:
        layout = tomllib.loads((home / "layout.toml").read_text())["node"][0]
        self.home = home
        self.callers = home / "callers"
        self.address = layout["https-address"]
        self.grpc_address = layout["client-address"]

    def request(self, caller: str | None, method: str, path: str, body: str = "") -> tuple[int, bytes]:
        """Return the status and the body of the response."""
        tls = ssl.create_default_context(cafile=self.callers / "endpoint-root.pem")
        if caller:
            tls.load_cert_chain(self.callers / f"{caller}.pem", self.callers / f"{caller}.key")
        connection = HTTPSConnection(self.address, context=tls, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()


@contextmanager
def running_node(programs: Path) -> Iterator[Node]:
    """Run a temporary cluster."""
    with tempfile.TemporaryDirectory(prefix="twinkeep-test-") as home:
        dev = [str(programs / "twinkeep"), "dev"]
        environment = {**os.environ, "TWINKEEP_HOME": home}
        try:
            up = subprocess.run(
                [*dev, "up", "--topology", "1+1+1"], env=environment, capture_output=True, text=True
            )
            if up.returncode != 0:
                raise RuntimeError(f"the cluster did not start: {up.stderr}")
            yield Node(Path(home))
        finally:
            subprocess.run([*dev, "down"], env=environment, capture_output=True)


def type_name(schema: dict[str, Any]) -> str:
    """Return the name of an OpenAPI type."""
    if "$ref" in schema:
        return str(schema["$ref"].rpartition("/")[2])
    if schema["type"] == "array":
        return f"[{type_name(schema['items'])}]"
    return f"{schema['type']}/{schema['format']}" if "format" in schema else str(schema["type"])


def facts(node: Node) -> Iterator[str]:
    """Yield what the OpenAPI document describes. A route counts only if the node serves it."""
    document = json.loads(node.request(None, "GET", "/openapi.json")[1])
    for path, operations in document["paths"].items():
        for method in map(str.upper, operations):
            # A malformed body reaches the route and changes nothing.
            status, _ = node.request("admin", method, path, "{" if method == "POST" else "")
            if status not in (404, 405):
                yield f"json route {method} {path}"
    for case, (caller, rpc, body) in ERRORS.items():
        status, error = node.request(caller, "POST", f"/v1/{rpc}", body)
        yield f"json error {case}: {status} {json.loads(error)['reason']}"
    for name, schema in document["components"]["schemas"].items():
        for field, inner in schema.get("properties", {}).items():
            yield f"json field {name}.{field}: {type_name(inner)}"
        for value in schema.get("enum", []):
            yield f"json value {name}: {value}"
