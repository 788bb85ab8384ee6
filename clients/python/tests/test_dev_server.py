"""`twinkeep dev up --foreground`, and the fixture that runs it."""

import json
import os
import signal
import socket
import ssl
import subprocess
import tempfile
from contextlib import contextmanager
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from support import Cluster, eventually

import twinkeep
from twinkeep import errors
from twinkeep.testing import DevServer


@contextmanager
def foreground(*flags):
    with tempfile.TemporaryDirectory() as folder, open("log", "w") as log:
        command = [os.environ["TWINKEEP_TEST_CLI"], "dev", "up", "--home", folder, "--foreground", *flags]
        process = subprocess.Popen([*command, "--topology", "1"], stdout=log, stderr=log)
        try:
            yield process, Cluster(Path(folder))
        finally:
            process.terminate()
            process.wait(60)


def wait_until_ready(process):
    eventually(lambda: "is running" in Path("log").read_text() or process.poll() is not None)
    assert process.poll() is None, Path("log").read_text()


def running(cluster):
    return [
        node["process"]
        for node in json.loads(cluster.cli("dev status --output json"))["nodes"]
        if node["process"]
    ]


def test_each_server_has_its_own_credentials_and_leaves_nothing_behind(twinkeep_server, twinkeep_client):
    with twinkeep.Client.from_context() as kms:
        assert kms.describe_key(twinkeep_server.key_id).key.state == "ENABLED"
    with DevServer() as other:
        [pid] = running(Cluster(other.home))
        assert "warning" not in (other.home / "dev.log").read_text()
        files = {"certificate": other.home / "callers/app.pem", "private_key": other.home / "callers/app.key"}
        with twinkeep_server.client(**files) as stranger, pytest.raises(errors.TlsError):
            stranger.get_caller_identity()
    assert not other.home.exists()
    eventually(lambda: not Path(f"/proc/{pid}/exe").exists())


def test_server_that_cannot_start_says_why(monkeypatch):
    with pytest.raises(RuntimeError, match="a single zone has 1 or 3 nodes"):
        DevServer("2")
    monkeypatch.setenv("TWINKEEP_PROGRAM", "missing")
    with pytest.raises(errors.ConfigError, match="set TWINKEEP_PROGRAM"):
        DevServer()


def test_other_address_prints_a_warning_and_keeps_tls_and_authentication(monkeypatch):
    assert "TWINKEEP_TEST_ISOLATED" in os.environ, "needs a private network"
    flags = ("--listen", "0.0.0.0:7200", "--listen-https", "0.0.0.0:7203", "--dns-name", "kms")
    with foreground(*flags) as (process, cluster):
        wait_until_ready(process)
        assert (
            "warning: other hosts can reach this development cluster on 0.0.0.0:7200"
            in Path("log").read_text()
        )
        resolve = socket.getaddrinfo
        monkeypatch.setattr(
            socket, "getaddrinfo", lambda _, *more, **named: resolve("127.0.9.9", *more, **named)
        )
        with twinkeep.Client.from_context(config=cluster.home / "callers/listen.toml", discover=False) as kms:
            assert kms.get_caller_identity().caller == "app"
            assert [node.address for node in kms.nodes()] == ["127.0.9.9:7200"]
        https = HTTPSConnection("kms", 7203, context=ssl.create_default_context(cafile=cluster.root))
        https.request("POST", "/v1/ListKeys", "{}", {"Content-Type": "application/json"})
        assert https.getresponse().status == 401
        https.close()
        for command, words in [
            ("dev up --foreground", "is already running"),
            ("dev up --listen 0.0.0.0:7300", "--foreground"),
            ("dev up --dns-name other", "created without the name other"),
            ("dev up --dns-name 10.0.0.1", "not an address"),
        ]:
            with pytest.raises(AssertionError, match=words):
                cluster.cli(command)
        assert running(cluster)
        process.terminate()
        assert process.wait(60) == 0 and not running(cluster)


def test_command_fails_when_its_node_dies():
    with foreground() as (process, cluster):
        wait_until_ready(process)
        os.kill(running(cluster)[0], signal.SIGKILL)
        assert process.wait(60) == 1 and "all nodes have exited" in Path("log").read_text()


def test_killed_command_leaves_no_node():
    with foreground() as (process, cluster):
        wait_until_ready(process)
        process.kill()
        eventually(lambda: not running(cluster))


def test_signal_during_the_start_stops_the_nodes():
    with foreground() as (process, cluster):
        eventually((cluster.home / "a1/pid").exists)
        process.terminate()
        assert process.wait(60) == 0 and not running(cluster)
