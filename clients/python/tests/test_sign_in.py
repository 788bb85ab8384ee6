"""The file of `twinkeep login ADDRESS`, with a script in place of the command line."""

import os
from pathlib import Path

import pytest
from support import ScriptedNode, eventually

import twinkeep
from twinkeep import _session, errors


@pytest.fixture
def signed_in(pki, monkeypatch):
    """Returns a function that makes a client whose `twinkeep` is a script, and the node's last token."""
    monkeypatch.setattr(_session, "PAUSE_MIN_S", 0.01)
    monkeypatch.setenv("PATH", f"{Path.cwd()}:{os.environ['PATH']}")
    seen = {}
    node = ScriptedNode(pki, lambda context: seen.update(context.invocation_metadata()) or {})

    def client(script):
        Path("twinkeep").write_text(f"#!/bin/sh\n{script}\n")
        Path("twinkeep").chmod(0o700)
        address = f"127.0.0.1:{node.port}"
        return twinkeep.Client(address, root=pki / "node.pem", token_file="a.sign-in", discover=False)

    yield client, lambda: seen["authorization"]
    node.server.stop(0)


def test_token_is_replaced_before_it_expires(signed_in):
    client, sent = signed_in
    with client("""printf '{"token": "%s-%s", "expires_in_s": 1}' "${5##*/}" $$""") as kms:
        kms.get_caller_identity()
        first = sent()
        assert first.startswith("Bearer a.sign-in-")
        eventually(lambda: kms.get_caller_identity() and sent() != first)


@pytest.mark.parametrize(
    ("script", "error", "message"),
    [
        ("""echo '{"error": {"message": "signed out"}}' >&2; exit 3""", errors.Unauthenticated, "signed out"),
        ("""echo '{"error": {"message": "is down"}}' >&2; exit 5""", errors.DeadlineExceeded, "is down"),
        ("echo hunter2", errors.Unauthenticated, "printed no token"),
    ],
)
def test_call_waits_only_for_a_provider_that_is_down(signed_in, script, error, message):
    with signed_in[0](script) as kms, pytest.raises(error, match=message):
        kms.get_caller_identity(timeout=2)
