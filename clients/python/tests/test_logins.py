"""Logins and certificate renewal, against a real cluster unless a fault needs a scripted node."""

import asyncio
import base64
import gc
import json
import logging
import os
import re
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from support import Cluster, ScriptedNode, approle, eventually, refuses, silent

import twinkeep
from twinkeep import _pool, _renewal, _session, errors


def token_id(kms):
    return kms.get_caller_identity().credential_id


def make_due(kms):
    session = kms._pool.session
    with session._changed:
        session._due = 0
        session._changed.notify()


def logins(caplog):
    return caplog.text.count("signed in as")


@pytest.fixture(autouse=True)
def log_everything(caplog):
    caplog.set_level(logging.DEBUG, "twinkeep")


def test_idle_client_replaces_its_token_at_the_limit(cluster, caplog):
    with cluster.client(login=approle(cluster, "limited", "--ttl 3s --max-ttl 3s")) as kms:
        first = token_id(kms)
        before = logins(caplog)
        eventually(lambda: logins(caplog) > before + 1)
        assert token_id(kms) != first
        eventually(lambda: any(node.leader for node in kms.nodes()))


def test_used_up_secret_id_lives_on_by_renewal(cluster):
    with cluster.client(login=approle(cluster, "once", "--ttl 1h", "--uses 1")) as kms:
        first = kms.get_caller_identity()
        # The cluster skips a renewal that would gain little.
        cluster.cli("--as admin access login-role update approle/once --instance main --ttl 2h")
        make_due(kms)
        eventually(lambda: kms.get_caller_identity().expires_unix_ms > first.expires_unix_ms)
        assert token_id(kms) == first.credential_id


def test_concurrent_calls_share_one_login(cluster, caplog):
    async def call_together():
        async with cluster.client(cls=twinkeep.AsyncClient, login=login) as kms:
            found = await asyncio.gather(*(kms.get_caller_identity() for _ in range(20)))
            return {identity.credential_id for identity in found}

    login = approle(cluster, "shared")
    assert len(asyncio.run(call_together())) == 1
    with cluster.client(login=login) as kms, ThreadPoolExecutor(8) as threads:
        assert len(set(threads.map(token_id, [kms] * 20))) == 1
    assert logins(caplog) == 2


def test_revoked_secret_id_stops_calls_until_its_file_is_replaced(cluster, caplog):
    role = "approle/revoked --instance main"
    with cluster.client(login=approle(cluster, "revoked")) as kms:
        kms.get_caller_identity()
        secrets = [
            (cluster.home / "revoked.secret").read_text().strip(),
            kms._pool.session.metadata()[0][1][7:],
        ]
        accessor = re.search(r"sid-\w+", cluster.cli(f"--as admin access secret-id list {role}"))[0]
        cluster.cli(f"--as admin access secret-id revoke {role} {accessor}")
        started = time.monotonic()
        for _ in range(200):
            with pytest.raises(
                errors.Unauthenticated, match="cannot sign in: invalid role or secret"
            ) as raised:
                kms.create_key("AES_256")
        assert caplog.text.count("cannot sign in") <= 1 + 2 * (time.monotonic() - started)
        assert raised.value.reason == "INVALID_CREDENTIAL" and not raised.value.outcome_unknown
        assert not any(secret in f"{caplog.text} {raised.value!r}" for secret in secrets)

        cluster.cli(f"--as admin access secret-id create {role} -o revoked.secret")
        eventually(lambda: logins(caplog) == 2)
        assert kms.get_caller_identity().caller == "revoked"


def test_jwt_file_is_read_at_each_login(cluster, monkeypatch):
    def encode(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    def write_jwt(subject):
        claims = {"iss": "https://issuer.test", "aud": "kms", "sub": subject, "exp": int(time.time()) + 3600}
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        Path("jwt").write_text(
            f"{text}.{encode(key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}\n"
        )

    def put_role(subject):
        flags = f"--instance main --caller web --issuer pods --claim sub={subject} --replace"
        cluster.cli(f"--as admin access login-role put kubernetes/web {flags}")

    key = rsa.generate_private_key(65537, 2048)
    jwk = {
        "kty": "RSA",
        "kid": "1",
        "e": "AQAB",
        "n": encode(key.public_key().public_numbers().n.to_bytes(256)),
    }
    (cluster.home / "jwks").write_text(json.dumps({"keys": [jwk]}))
    flags = "--issuer https://issuer.test --audience kms --logins-only --jwks-file jwks"
    cluster.cli(f"--as admin access put-jwt-issuer pods {flags}")
    put_role("old")
    write_jwt("old")
    monkeypatch.setenv("TWINKEEP_HOME", str(cluster.home))
    login = twinkeep.Login(role="web", jwt_file="jwt", mount="kubernetes", instance="main")
    with twinkeep.Client.from_context(login=login) as kms:
        first = kms.get_caller_identity()
        assert first.caller == "web"
        write_jwt("new")
        put_role("new")  # This ends the token.
        assert token_id(kms) != first.credential_id


def test_first_call_after_a_restore_signs_in_again(tmp_path):
    cluster = Cluster(tmp_path / "dev")
    cluster.home.mkdir()
    try:
        cluster.cli("dev up --topology 1")
        with cluster.client(login=approle(cluster, "restored"), timeout=60) as kms:
            cluster.cli("--as admin backup save saved")
            cluster.cli("key create --spec aes-256")  # The client sees state that the restore loses.
            first = token_id(kms)
            cluster.cli("dev down")
            shutil.rmtree(cluster.home / "a1/data")
            keys = "--bundle callers/recovery-bundle --identity operator-1.age --identity operator-2.age"
            cluster.cli(f"backup restore saved --config a1/twinkeepd.toml {keys}")
            cluster.cli("dev up")
            assert token_id(kms) != first
    finally:
        cluster.cli("dev down")


@pytest.fixture
def scripted(pki, monkeypatch):
    """Returns a client and its node, which responds with the function of each request's name."""
    monkeypatch.setattr(_session, "PAUSE_MIN_S", 0.01)
    script = {"Login": issues, "GetCallerIdentity": lambda _: {}}
    node = ScriptedNode(pki, lambda context: script[names(node)[-1]](context))
    login = twinkeep.Login(role_id="r", secret_id="s")
    with twinkeep.Client(f"127.0.0.1:{node.port}", root=pki / "node.pem", login=login, discover=False) as kms:
        yield kms, node, script
    node.server.stop(0)


def names(node):
    return [request.DESCRIPTOR.name.removesuffix("Request") for request in node.requests]


def issues(_, expires_unix_ms=1):
    return {"token": os.urandom(8).hex(), "details": {"ttl_s": 3600, "expires_unix_ms": expires_unix_ms}}


def test_valid_token_outlasts_failed_renewals_and_logins(scripted, caplog):
    kms, node, script = scripted
    kms.get_caller_identity(timeout=30)
    token = kms._pool.session.metadata()
    script.update(Login=refuses("UNAUTHENTICATED"), RenewOwnToken=refuses("INTERNAL"))
    make_due(kms)
    eventually(lambda: "cannot sign in" in caplog.text)
    script["RenewOwnToken"] = lambda _: {"details": {"ttl_s": 3600, "expires_unix_ms": 2}}
    assert kms._pool.session.acquire(lambda: None) == token
    eventually(lambda: kms._pool.session.error is None)
    kms.get_caller_identity(timeout=30)
    assert names(node)[-2:] == ["RenewOwnToken", "GetCallerIdentity"] and logins(caplog) == 1


def test_renewal_that_extends_nothing_is_followed_by_a_login(scripted, caplog):
    kms, node, script = scripted
    kms.get_caller_identity(timeout=30)
    script["RenewOwnToken"] = lambda _: {"details": {"ttl_s": 3600, "expires_unix_ms": 1}}
    make_due(kms)
    eventually(lambda: logins(caplog) == 2)
    assert names(node)[2:] == ["RenewOwnToken", "Login"]


def test_call_replaces_only_one_token(scripted):
    kms, node, script = scripted
    script["GetCallerIdentity"] = refuses("UNAUTHENTICATED")
    with pytest.raises(errors.Unauthenticated):
        kms.get_caller_identity(timeout=30)
    assert names(node) == ["Login", "GetCallerIdentity"] * 2


def test_call_that_waits_for_a_login_ends_at_its_timeout_or_on_close(scripted):
    kms, _, script = scripted
    script["Login"] = silent
    with pytest.raises(errors.DeadlineExceeded, match="cannot sign in") as raised:
        kms.create_key("AES_256", timeout=0.1)
    assert not raised.value.outcome_unknown and not kms._pool.session._waiters
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(kms.get_caller_identity, timeout=120)
        eventually(lambda: kms._pool.session._waiters)
        kms.close()
        assert isinstance(waiting.exception(60), errors.ConfigError)


def test_forgotten_client_stops_signing_in(cluster):
    before = set(threading.enumerate())
    kms = cluster.client(login=twinkeep.Login(role_id="unknown", secret_id="unknown"))
    with pytest.raises(errors.Unauthenticated):
        kms.get_caller_identity()
    del kms
    gc.collect()
    eventually(lambda: not [t for t in set(threading.enumerate()) - before if t.name == "twinkeep-pool"])


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"role_id": "hunter2"}, "a login needs"),
        ({"role_id": "r", "secret_id": "hunter2", "secret_id_file": "empty"}, "a login needs"),
        ({"role": "r", "secret_id": "hunter2"}, "a login needs"),
        ({"role_id": "r", "secret_id": b"hunter2"}, "secret_id must hold"),
        ({"role_id": "r", "secret_id": "hunter2\nx"}, "secret_id must hold"),
        ({"role_id": "r", "secret_id_file": "hunter2"}, "cannot read secret_id_file"),
        ({"role_id_file": "empty", "secret_id": "hunter2"}, "role_id_file must hold"),
    ],
)
def test_bad_login_is_named_without_its_secret(settings, message):
    Path("empty").touch()
    with pytest.raises(errors.ConfigError, match=message) as raised:
        twinkeep.Login(**settings)
    assert "hunter2" not in str(raised.value)


def test_certificate_is_renewed_with_its_owner_and_mode(cluster, monkeypatch, caplog):
    monkeypatch.setattr(_pool, "RELOAD_S", 0.05)
    path = Path(shutil.copy(cluster.home / "callers/app.pem", "app.pem"))
    path.chmod(0o640)
    Path("link.pem").symlink_to(path)
    if Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"] and os.getuid() == 0:
        os.chown(path, 1234, 1234)
    before = path.stat()
    files = {"certificate": "link.pem", "private_key": cluster.home / "callers/app.key"}
    with cluster.client(**files, renew_certificate=True) as kms:
        first = token_id(kms)
    assert path.stat().st_ino == before.st_ino

    monkeypatch.setattr("twinkeep._renewal.DUE", (0, 0))
    with cluster.client(**files, renew_certificate=True) as kms:
        eventually(lambda: token_id(kms) != first or "cannot renew" in caplog.text)
    assert "cannot renew" not in caplog.text
    after = path.stat()
    assert after.st_ino != before.st_ino
    assert (after.st_uid, after.st_gid, after.st_mode) == (before.st_uid, before.st_gid, before.st_mode)


def test_failed_renewal_is_logged_changes_no_file_and_is_repeated(pki, monkeypatch, caplog):
    monkeypatch.setattr(_renewal, "DUE", (-1, -1))
    monkeypatch.setattr(_renewal, "PAUSE_MIN_S", 0.01)
    monkeypatch.setattr(_renewal, "PAUSE_MAX_S", 0.05)
    Path("files").mkdir()
    path = Path(shutil.copy(pki / "node.pem", "files/app.pem"))
    old = path.read_text()
    script = {"RenewCertificate": refuses("PERMISSION_DENIED"), "GetCallerIdentity": lambda _: {}}
    node = ScriptedNode(pki, lambda context: script[node.current.name](context))
    files = {"root": pki / "node.pem", "certificate": path, "private_key": pki / "node.key"}
    with twinkeep.Client(f"127.0.0.1:{node.port}", **files, renew_certificate=True, discover=False) as kms:
        kms.get_caller_identity(timeout=30)
        eventually(lambda: caplog.text.count(f"cannot renew the certificate {path.absolute()}: refused") >= 2)
        assert {r.levelname for r in caplog.records if "cannot renew" in r.message} == {"WARNING"}
        script["RenewCertificate"] = lambda _: {"certificate_chain_pem": (pki / "other.pem").read_text()}
        eventually(lambda: "is not a certificate for private_key" in caplog.text)
        assert path.read_text() == old and "renewed the" not in caplog.text
        kms.get_caller_identity(timeout=30)

        script["RenewCertificate"] = lambda _: {"certificate_chain_pem": old + "\n"}
        eventually(lambda: path.read_text() == old + "\n")
    eventually(lambda: sorted(os.listdir("files")) == ["app.pem", "app.pem.previous"])
    node.server.stop(0)


def renewal_of(pki, path, warning=""):
    """Renews once, with a node that returns the same certificate."""
    chain = (pki / "node.pem").read_text() + "\n"
    response = SimpleNamespace(certificate_chain_pem=chain, warning=warning)
    _renewal.Renewal(path, pki / "node.key")._renew(lambda *_: response)


def test_renewal_that_extends_nothing_is_logged(pki, caplog):
    renewal_of(pki, Path(shutil.copy(pki / "node.pem", "app.pem")), "it expires no later")
    assert [r.levelname for r in caplog.records if "it expires no later" in r.message] == ["WARNING"]


def test_root_does_not_renew_through_another_users_link(pki):
    target, link = Path(shutil.copy(pki / "node.pem", "other.pem")), Path("app.pem")
    link.symlink_to(target)
    try:
        os.lchown(link, 1234, 1234)
    except OSError:
        pytest.skip("only root can give a link away")
    with pytest.raises(PermissionError, match="another user's symbolic link"):
        renewal_of(pki, link)
    assert target.read_text() == (pki / "node.pem").read_text()


@pytest.mark.parametrize("step", ["fsync", "replace"])
def test_no_certificate_is_requested_if_it_cannot_be_saved(pki, monkeypatch, step):
    renewal, calls = _renewal.Renewal(Path(shutil.copy(pki / "node.pem", "app.pem")), pki / "node.key"), []
    monkeypatch.setattr(os, step, Mock(side_effect=OSError("no space, or a mount point")))
    with pytest.raises(OSError, match="no space"):
        renewal._renew(lambda *call: calls.append(call))
    assert not calls


def test_certificate_stays_readable_although_its_group_cannot_be_kept(pki, monkeypatch):
    path = Path(shutil.copy(pki / "node.pem", "app.pem"))
    path.chmod(0o640)
    try:
        os.chown(path, -1, 1234)
    except OSError:
        pytest.skip("only root can choose any group")
    monkeypatch.setattr(os, "fchown", Mock(side_effect=PermissionError))
    renewal_of(pki, path)
    assert path.read_text().endswith("\n\n") and path.stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("days", [1, 40])
def test_certificate_from_another_clock_is_used_once_it_is_valid(pki, monkeypatch, days):
    path, old = Path(shutil.copy(pki / "node.pem", "app.pem")), (pki / "node.pem").read_text()
    key, start = pki / "node.key", datetime.now(UTC) + timedelta(days=days)
    signer, name = serialization.load_pem_private_key(key.read_bytes(), None), x509.Name([])
    builder = x509.CertificateBuilder(name, name, signer.public_key(), 1, start, start + timedelta(days=30))
    new = builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    _renewal.Renewal(path, key)._renew(lambda *_: SimpleNamespace(certificate_chain_pem=new, warning=""))
    assert path.read_text() == new
    renewal = _renewal.Renewal(path, key)
    assert path.read_text() == old
    # A renewal is needed only if the old certificate, of 30 days, expires first.
    assert renewal._choose() == (days > 30)
    # It was this clock that was wrong.
    monkeypatch.setattr(_renewal, "time", SimpleNamespace(time=lambda: start.timestamp() + 1))
    _renewal.Renewal(path, key)
    assert path.read_text() == new

    # An operator installs another certificate, which stays while it is valid.
    Path("app.pem.previous").write_text(new)
    os.utime("app.pem.previous", (0, 0))
    path.write_text(old)
    _renewal.Renewal(path, key)
    assert path.read_text() == (old if days < 30 else new)


def test_file_with_certificate_and_key_is_not_renewed(pki):
    Path("both.pem").write_text((pki / "node.pem").read_text() + (pki / "node.key").read_text())
    files = {"root": pki / "node.pem", "certificate": "both.pem", "private_key": "both.pem"}
    with pytest.raises(errors.ConfigError, match="move the key"):
        twinkeep.Client("127.0.0.1:1", **files, renew_certificate=True)
