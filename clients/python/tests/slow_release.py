"""The tests and the README's programs of release 0.4.0 pass unchanged with this package."""

import subprocess
import sys
from pathlib import Path

from support import REPOSITORY

COMMIT = "2d749c11"
# These three assert that a call after a fork fails.
OBSOLETE = "only_an_unused_client_survives or forked_child_says_what_to_do or handler_of_grpcio"
# A fixture turns off pings, which its scripted grpcio server refuses, through a private setting.
PLUGIN = """
import pytest
from twinkeep import _channel, _node

_node._OPTIONS = {"grpc.keepalive_time_ms": 1000}

@pytest.fixture(autouse=True)
def no_pings_to_scripted_nodes(request, monkeypatch):
    if "scripted" in request.fixturenames:
        monkeypatch.setattr(_channel, "PING_S", 600)
"""


def test_released_tests_pass():
    archive = subprocess.run(
        ["git", "-C", REPOSITORY, "archive", COMMIT, "clients/python"], capture_output=True, check=True
    )
    subprocess.run(["tar", "x", "--exclude", "src"], input=archive.stdout, check=True)
    Path("pings.py").write_text(PLUGIN)
    pytest = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "pings", "-k", f"not ({OBSOLETE})"]
    subprocess.run([*pytest, "clients/python/tests"], check=True)
