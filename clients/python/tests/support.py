"""A real development cluster, and scripted nodes for faults that a real one cannot produce on demand."""

import json
import os
import subprocess
import sys
import threading
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

import twinkeep
from twinkeep._schema import POOL, message_class

REPOSITORY = Path(os.environ["TWINKEEP_TEST_REPOSITORY"])
RECIPES = REPOSITORY / "examples/recipes"


def run_python(cluster, source, *arguments):
    environment = {**os.environ, "TWINKEEP_HOME": str(cluster.home)}
    command = [sys.executable, "-c", source, *arguments]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def eventually(check):
    deadline = time.monotonic() + 60
    while not (result := check()):
        assert time.monotonic() < deadline, "the condition did not hold within a minute"
        time.sleep(0.05)
    return result


class Cluster:
    def __init__(self, home):
        self.home = home
        self.root = home / "callers/endpoint-root.pem"

    def cli(self, command):
        done = subprocess.run(
            [os.environ["TWINKEEP_TEST_CLI"], *command.split()],
            env={"PATH": os.environ["PATH"], "HOME": str(self.home), "TWINKEEP_HOME": str(self.home)},
            cwd=self.home,
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def nodes(self):
        layout = tomllib.loads((self.home / "layout.toml").read_text())
        return [node for node in layout["node"] if not node["witness"]]

    def addresses(self):
        return [node["client-address"] for node in self.nodes()]

    def client(self, endpoints=None, cls=twinkeep.Client, **settings):
        if not settings.keys() & {"certificate", "token", "token_file", "login"}:
            settings.update(
                certificate=self.home / "callers/app.pem", private_key=self.home / "callers/app.key"
            )
        return cls(endpoints or self.addresses(), **{"root": self.root, **settings})


def approle(cluster, name, role_flags="", secret_flags=""):
    """Creates a caller and its AppRole. The secret id is in NAME.secret in the cluster's directory."""
    cluster.cli(f"--as admin access grant {name} --role KEY_USER --instance main")
    role = f"approle/{name} --instance main"
    created = cluster.cli(
        f"--as admin access login-role put {role} --caller {name} {role_flags} --output json"
    )
    cluster.cli(f"--as admin access secret-id create {role} {secret_flags} -o {name}.secret")
    return twinkeep.Login(
        role_id=json.loads(created)["role_id"], secret_id_file=cluster.home / f"{name}.secret"
    )


class ScriptedNode(grpc.GenericRpcHandler):
    """Records requests, and responds with the fields that `respond(context)` returns."""

    def __init__(self, pki, respond, address="127.0.0.1:0"):
        self.requests = []
        self.respond = respond
        self.current = threading.local()
        # By default grpcio's server, unlike twinkeepd, disconnects clients that ping often.
        self.server = grpc.server(
            ThreadPoolExecutor(16), [self], options=[("grpc.http2.max_ping_strikes", 0)]
        )
        identity = ((pki / "node.key").read_bytes(), (pki / "node.pem").read_bytes())
        self.port = self.server.add_secure_port(address, grpc.ssl_server_credentials([identity]))
        self.server.start()

    def service(self, details):
        if details.method.endswith("Health/Watch"):
            return grpc.unary_stream_rpc_method_handler(self.health)
        method = POOL.FindMethodByName(details.method[1:].replace("/", "."))

        def handle(body, context):
            self.current.name = method.name
            self.requests.append(message_class(method.input_type.full_name).FromString(body))
            return message_class(method.output_type.full_name)(**self.respond(context)).SerializeToString()

        return grpc.unary_unary_rpc_method_handler(handle)

    def health(self, _, context):
        yield message_class("standard.HealthCheckResponse")(status=1).SerializeToString()
        silent(context)


def silent(context):
    ended = threading.Event()
    if context.add_callback(ended.set):
        ended.wait()
    return {}


def responds(**fields):
    return lambda _: fields


def refuses(code, *metadata):
    def respond(context):
        context.set_trailing_metadata([("x-twinkeep-request-id", "req-1"), *metadata])
        context.abort(grpc.StatusCode[code], "refused")

    return respond
