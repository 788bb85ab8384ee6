"""A throwaway Twinkeep server for an application's tests.

Put `pytest_plugins = ["twinkeep.testing"]` in the top-level conftest.py to get the fixtures.
"""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

import pytest

from . import Client, _context
from .errors import ConfigError

STOP_S = 60
_SELECTING = ("TWINKEEP_CONFIG", "TWINKEEP_TOKEN_FILE")


class DevServer:
    """Runs `twinkeep dev up --foreground` on loopback, with new credentials in a temporary directory."""

    def __init__(self, topology: str = "1") -> None:
        """Starts the cluster and waits until it is ready. `1+1+1` has zones that a test can kill."""
        program = shutil.which(os.environ.get("TWINKEEP_PROGRAM", "twinkeep"))
        if not program:
            raise ConfigError("cannot find the program twinkeep: put it on PATH, or set TWINKEEP_PROGRAM")
        self._program = os.path.abspath(program)
        self.home = Path(tempfile.mkdtemp(prefix="twinkeep-"))
        self.environment = {"TWINKEEP_HOME": str(self.home), "TWINKEEP_CONTEXT": "dev"}
        """The variables that point the CLI and `Client.from_context()` at this server."""
        command = [self._program, "dev", "up", "--foreground", "--topology", topology, "--output", "json"]
        with (self.home / "dev.log").open("wb") as log:
            self._process = subprocess.Popen(
                command, env=self._variables(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log
            )
        try:
            self.key_id: str = self._wait_until_ready()["first_key"]
            """An AES key in the instance `main`."""
        except BaseException:
            self.close()
            raise

    def client(self, **settings: Any) -> Client:
        """Returns a client of the caller `app`, which may manage and use keys and secrets."""
        return Client(**{**_context.from_dev(self.home), **settings})

    def cli(self, *arguments: str) -> str:
        """Runs `twinkeep` against this server, and returns its output. `--as admin` can grant access."""
        command = [self._program, *arguments]
        done = subprocess.run(command, env=self._variables(), capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"twinkeep exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def close(self) -> None:
        """Stops the cluster and deletes its data."""
        self._process.terminate()
        self._process.communicate(timeout=STOP_S)
        shutil.rmtree(self.home)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _variables(self) -> dict[str, str]:
        return {
            name: value for name, value in os.environ.items() if name not in _SELECTING
        } | self.environment

    def _wait_until_ready(self) -> Any:
        document = b""
        for line in self._process.stdout or ():
            document += line
            if line.rstrip() == b"}" and "first_key" in (ready := json.loads(document)):
                return ready
        messages = (self.home / "dev.log").read_text(errors="replace")
        raise RuntimeError(f"the server did not start: {messages}{document.decode(errors='replace')}")


@pytest.fixture(scope="session")
def twinkeep_server() -> Iterator[DevServer]:
    """One server for the whole test run."""
    with DevServer() as server:
        yield server


@pytest.fixture
def twinkeep_client(twinkeep_server: DevServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A client of that server. During the test, `Client.from_context()` selects the same server."""
    for name in _SELECTING:
        monkeypatch.delenv(name, raising=False)
    for name, value in twinkeep_server.environment.items():
        monkeypatch.setenv(name, value)
    with twinkeep_server.client() as client:
        yield client
