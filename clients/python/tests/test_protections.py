"""The protections that are on without a setting, as in the Rust client."""

import io
import os
import subprocess
import time
from pathlib import Path

import pytest
from support import ScriptedNode, eventually, refuses, responds

import twinkeep
from twinkeep import _draft, errors, types

CLUSTER = "clu-" + "07" * 16


@pytest.mark.parametrize("has_tmpfile", [True, False])
def test_file_has_no_name_until_it_is_complete(monkeypatch, has_tmpfile):
    if not has_tmpfile:
        monkeypatch.setattr(_draft, "_O_TMPFILE", 0)
    for contents, overwrite in ((b"first", False), (b"second", True)):
        before = os.listdir()
        with _draft.drafting(Path("plain"), overwrite=overwrite) as file:
            file.write(contents)
            assert (os.listdir() == before) == has_tmpfile
        assert Path("plain").read_bytes() == contents
    with pytest.raises(FileExistsError), _draft.drafting(Path("plain"), overwrite=False):
        pass
    assert os.listdir() == ["plain"] and Path("plain").stat().st_mode & 0o777 == 0o600


def test_plaintext_gets_a_temporary_name_only_on_request(kms, monkeypatch):
    monkeypatch.setattr(_draft, "_O_TMPFILE", 0)
    os.mkdir("out")
    kms.encrypt_file(kms.create_key("AES_256").key.key_id, io.BytesIO(b"text"), "encrypted")
    with pytest.raises(OSError, match="allow_temporary_file"):
        kms.decrypt_file("encrypted", "out/plain")
    assert not os.listdir("out")
    kms.decrypt_file("encrypted", "out/plain", allow_temporary_file=True)
    assert Path("out/plain").read_bytes() == b"text"


def test_root_follows_another_users_link_only_into_that_users_directory():
    os.mkdir("real")
    os.symlink("real", "link")
    os.symlink(Path("link").absolute(), "outer")
    try:
        os.lchown("link", 1234, 1234)
    except OSError:
        pytest.skip("only root can give a link away")
    with pytest.raises(_draft.ForeignLink), _draft.drafting(Path("outer/file"), overwrite=True):
        pass
    os.chown("real", 1234, 1234)
    with _draft.drafting(Path("outer/file"), overwrite=True):
        pass
    assert os.listdir("real") == ["file"]


@pytest.mark.parametrize("fail_closed", [True, False])
def test_only_a_fail_closed_secret_ends_in_an_outage(pki, fail_closed):
    node = ScriptedNode(pki, responds(value=b"v", fail_closed=fail_closed))
    with twinkeep.Client(f"127.0.0.1:{node.port}", root=pki / "node.pem", token="t", discover=False) as kms:
        cache = twinkeep.SecretCache(kms, max_age=0.01)
        assert cache.get("db").value == b"v"
        node.respond = refuses("UNAVAILABLE")
        time.sleep(0.02)
        if fail_closed:
            with pytest.raises(errors.Unavailable):
                cache.get("db")
        else:
            assert cache.get("db").value == b"v"


def test_service_says_whether_a_secret_is_fail_closed(kms):
    strict = types.WhenStale(fail_closed=types.FailClosed())
    for name, when_stale in (("strict", strict), ("lenient", None)):
        key = kms.create_key("AES_256", when_stale=when_stale).key.key_id
        kms.create_secret(name, b"v", key_id=key)
        assert kms.get_secret_value(name).fail_closed == (name == "strict")


def node_of(cluster: str, incarnation: int) -> ScriptedNode:
    """Starts a node, and adds its certificate to `roots.pem`."""
    folder = Path(f"{cluster}-{incarnation}")
    folder.mkdir()
    command = (
        f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={folder} -addext "
        f"subjectAltName=IP:127.0.0.1,URI:spiffe://{cluster}/node/1/{incarnation} "
        "-keyout node.key -out node.pem"
    )
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    with open("roots.pem", "a") as roots:
        roots.write((folder / "node.pem").read_text())
    return ScriptedNode(folder, responds())


def test_nodes_that_a_recovery_left_behind_get_no_call():
    old, new, foreign = node_of(CLUSTER, 1), node_of(CLUSTER, 2), node_of("clu-" + "08" * 16, 3)

    def client(*nodes, **settings):
        endpoints = [f"127.0.0.1:{node.port}" for node in nodes]
        return twinkeep.Client(endpoints, root="roots.pem", token="t", discover=False, **settings)

    with client(old, new, memory_file="memory") as kms:
        kms.describe_key("alias/k")
        eventually(lambda: [node.healthy for node in kms.nodes()] == [False, True])
        old.requests.clear()
        for _ in range(20):
            kms.describe_key("alias/k")
    assert Path("memory").read_text() == f"twinkeep-client-memory 1\ncluster {CLUSTER}\nincarnation 2\n"
    for node, why in ((old, "incarnation 1"), (foreign, "belongs to the cluster")):
        with client(node, memory_file="memory") as kms, pytest.raises(errors.TlsError, match=why):
            kms.describe_key("alias/k")
        assert not node.requests
