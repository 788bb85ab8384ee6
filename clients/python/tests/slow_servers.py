"""Forking servers fail no call when their zone, which has the leader, is lost."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
from gunicorn.workers import SUPPORTED_WORKERS
from support import eventually
from test_zone_loss import Load, killed, silent

import twinkeep

HERE = Path(__file__).parent
# Some classes have two names.
WORKERS = {path: name for name, path in SUPPORTED_WORKERS.items()}.values()


class Gunicorn:
    def __init__(self, stack, worker, environment):
        self.__name__, self.pids = worker, set()
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port = listener.getsockname()[1]
        application = "web_app:asgi" if worker == "asgi" else "web_app:wsgi"
        flags = f"--preload --worker-class {worker} --timeout 120 --no-control-socket --bind fd://{listener.fileno()}"
        self.process = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *flags.split(), "--log-level", "error", application],
            cwd=HERE,
            env=environment,
            pass_fds=[listener.fileno()],
        )
        stack.callback(self.process.wait, 60)
        stack.callback(self.process.terminate)

    def __call__(self, _):
        connection = HTTPConnection("127.0.0.1", self.port, timeout=120)
        connection.request("GET", "/")
        response = connection.getresponse()
        assert response.status == 200, self.__name__
        self.pids.add(int(response.read()))
        connection.close()


@pytest.mark.parametrize("fault", [killed, silent])
def test_gunicorn_and_multiprocessing_fail_no_call(cluster, kms, fault):
    with suppress(twinkeep.errors.AlreadyExists):
        kms.create_secret("web/key", (cluster.home / "first-key").read_bytes())
    zone = eventually(lambda: next((node.zone for node in kms.nodes() if node.leader), None))
    environment = {**os.environ, "TWINKEEP_HOME": str(cluster.home), "ZONE": zone}
    with ExitStack() as stack:
        servers = []
        for worker in WORKERS:
            servers.append(Gunicorn(stack, worker, environment))
            servers[-1](0)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        pool = stack.enter_context(
            subprocess.Popen([sys.executable, HERE / "web_app.py"], env=environment, **pipes)
        )

        def multiprocessing(_):
            pool.stdin.write(b"\n")
            assert int(pool.stdout.readline()) != pool.pid

        with Load(*servers, multiprocessing) as load:
            load.advance()
            with fault(cluster, [node for node in cluster.nodes() if node["zone"] == zone]):
                load.advance()
                # Each server forks another worker while the zone is down.
                for server in servers:
                    server.process.send_signal(signal.SIGTTIN)
                eventually(
                    lambda: any(w.done() for w in load.workers) or all(len(s.pids) > 1 for s in servers)
                )
                load.advance()
            load.advance()
        assert {len(server.pids) for server in servers} == {2}
    assert pool.returncode == 0
    for step, times in load.times.items():
        print(
            f"\n{fault.__name__} zone, {step}: {len(times)} rounds, longest {max(times) * 1000:.0f} ms",
            end="",
        )
