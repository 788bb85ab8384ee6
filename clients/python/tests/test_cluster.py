"""The installed package against a real cluster."""

import asyncio
import os
import pickle
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support import eventually, run_python

import twinkeep
from twinkeep import _pool, errors, types


def test_readme_runs_and_type_checks(cluster):
    readme = (Path(__file__).parents[1] / "README.md").read_text()
    source = "\n".join(re.findall(r"```python\n(.*?)```", readme, re.S))
    printed = run_python(cluster, source)
    assert "orders/db v2" in printed and "GetSecretValueResponse" in printed and "password" not in printed
    assert cluster.cli("secret get orders/db").strip() == "second password"
    # Strict mode reports these comments unless each line has that error.
    source += 'kms.create_key("AES")  # type: ignore[arg-type]\n'
    source += 'kms.encrypt("k", b"").plaintext  # type: ignore[attr-defined]\n'
    subprocess.run(
        [os.environ["MYPY"], "--strict", "--python-executable", sys.executable, "-c", source], check=True
    )


def test_key_lifecycle(kms):
    when_stale = types.WhenStale(fail_closed=types.FailClosed())
    key = kms.create_key("aes-256", when_stale=when_stale).key
    assert (key.spec, key.state, key.when_stale) == ("AES_256", "ENABLED", when_stale)
    assert kms.tag_key(key.key_id, {"team": "billing"}).key.tags == {"team": "billing"}
    assert [found.key_id for found in kms.list_keys(tags={"team": "billing"})] == [key.key_id]
    assert len(list(kms.list_keys(page_size=1))) == len(list(kms.list_keys())) > 1

    old = kms.encrypt(key.key_id, b"x" * 65536, aad=b"row")
    token = os.urandom(16)
    assert [kms.rotate_key(key.key_id, idempotency_token=token).key.primary_version.number for _ in "12"] == [
        2,
        2,
    ]
    assert (
        kms.decrypt(kms.re_encrypt(old.ciphertext, key.key_id, source_aad=b"row").ciphertext).plaintext
        == b"x" * 65536
    )
    good, bad = kms.decrypt_batch([types.DecryptRequest(old.ciphertext, aad=aad) for aad in (b"row", b"")])
    assert (good.key_id, bad.error.reason) == (key.key_id, "INVALID_CIPHERTEXT")
    pair = kms.generate_data_key_pair(key.key_id, "EC_P256")
    assert kms.decrypt(pair.private_key_ciphertext).plaintext == pair.private_key_plaintext
    for size in (65537, 8 << 20):
        with pytest.raises(errors.ResourceExhausted):
            kms.encrypt(key.key_id, bytes(size))

    kms.disable_key(key.key_id)
    with pytest.raises(errors.FailedPrecondition) as raised:
        kms.encrypt(key.key_id, b"x")
    error = pickle.loads(pickle.dumps(raised.value))
    assert error.reason == "KEY_DISABLED" and error.request_id
    assert kms.schedule_key_deletion(key.key_id, 7).key.state == "PENDING_DELETION"


def test_transit_key_signs_under_a_chosen_version(kms):
    assert kms.create_key("AES_256", setup=types.KeySetup(rotation_period_days=9)).key.transit is None
    key = kms.create_key("RSA_2048", setup=types.KeySetup(transit=types.Transit())).key.key_id
    kms.rotate_key(key)
    signature = kms.sign(key, b"yes", key_version=1, pss_salt_length=-1).signature
    assert kms.set_min_key_versions(key, min_encryption_version=2).key.min_decryption_version == 1
    assert kms.verify(key, b"yes", signature, key_version=1) and kms.verify(key, b"yes", signature)
    assert not kms.verify(key, b"yes", signature, key_version=2)


def test_wrong_signature_or_mac_is_false(kms):
    signer, mac_key = (kms.create_key(spec).key.key_id for spec in ("ED25519", "HMAC_256"))
    signature, mac = kms.sign(signer, b"yes").signature, kms.generate_mac(mac_key, b"yes").mac
    assert kms.verify(signer, b"yes", signature) and not kms.verify(signer, b"no", signature)
    assert kms.verify_mac(mac_key, b"yes", mac) and not kms.verify_mac(mac_key, b"no", mac)
    items = [
        types.VerifyRequest(key, text, signature)
        for key, text in [(signer, b"yes"), (signer, b"no"), (mac_key, b"yes")]
    ]
    assert [bool(result) for result in kms.verify_batch(items)] == [True, False, False]


def test_secret_versions(kms):
    kms.create_secret("kept", b"", without_value=True, settings=types.SecretSettings(cas_required=True))
    assert kms.put_secret_value("kept", b"one", expected_number=0).version.number == 1
    assert kms.delete_secret_versions("kept", current=True).versions[0].state == "DELETED"
    with pytest.raises(errors.NotFound):
        kms.get_secret_value("kept")
    kms.undelete_secret_versions("kept", numbers=[1])
    kms.update_secret("kept", custom_metadata={"owner": "a, b"})
    read = kms.get_secret_value("kept", number=1)
    assert (read.value, read.custom_metadata) == (b"one", {"owner": "a, b"})
    assert kms.destroy_secret_versions("kept", version_ids=["v1"]).versions[0].state == "DESTROYED"


def test_secret_lifecycle(kms):
    kms.create_secret("life", bytes(range(256)), binary=True, description="kept")
    with pytest.raises(errors.AlreadyExists):
        kms.create_secret("life", b"again")
    kms.put_secret_value("life", b"two")
    with pytest.raises(errors.Aborted):
        kms.put_secret_value("life", b"three", expected_version_id="v1")
    assert kms.get_secret_value("life", stage="ACSPrevious").value == bytes(range(256))
    assert kms.get_secret_value("life", instance_id="", version_id="", stage="").value == b"two"
    assert kms.update_secret("life", tags={"a": "b"}).secret.description == "kept"
    assert kms.update_secret("life", description="").secret.description == ""
    kms.delete_secret("life")
    with pytest.raises(errors.FailedPrecondition, match="SECRET_PENDING_DELETION"):
        kms.get_secret_value("life")
    kms.restore_secret("life")
    assert kms.get_secret_value("life").value == b"two"


def test_context_written_by_the_cli_discovers_all_nodes(cluster):
    cluster.cli(
        f"context set prod --endpoint {cluster.addresses()[0]} --root {cluster.root} "
        "--certificate callers/admin.pem --private-key callers/admin.key"
    )
    with twinkeep.Client.from_context("prod", config=cluster.home / ".config/twinkeep/config.toml") as kms:
        assert kms.get_caller_identity().caller == "admin"
        expected = {(node["client-address"], node["zone"], True) for node in cluster.nodes()}
        eventually(lambda: {(node.address, node.zone, node.healthy) for node in kms.nodes()} == expected)


def test_instance_name_is_verified_and_adds_no_other_nodes(cluster, monkeypatch):
    host, port = cluster.addresses()[0].split(":")
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [((host, port),)])
    instance = (cluster.home / "first-instance").read_text().strip()
    with cluster.client(f"{instance}.cryptoservice.kms.internal:{port}") as kms:
        assert next(kms.list_keys()).instance_id == instance
        eventually(lambda: kms.nodes()[0].zone)
        assert len(kms.nodes()) == 1
    with cluster.client(f"wrong.test:{port}") as kms, pytest.raises(errors.TlsError):
        kms.get_caller_identity()


def test_token_file_is_followed_and_revocation_is_reported(cluster, kms, monkeypatch):
    monkeypatch.setattr(_pool, "RELOAD_S", 0.05)
    for name in ("one", "two"):
        cluster.cli(f"--as admin access create-token {name} --ttl 1h -o {name}.token")
    kms.create_key("AES_256")  # Its state index covers both tokens.
    shutil.copy(cluster.home / "one.token", "token")
    with cluster.client(token_file="token") as client:
        first = client.get_caller_identity(min_state_index=kms.state_index)
        assert (first.caller, first.credential_type) == ("one", "TOKEN")
        with pytest.raises(errors.PermissionDenied):
            client.create_key("AES_256")
        Path("token").write_text((cluster.home / "two.token").read_text() + "\r\n", "utf-8-sig")
        eventually(lambda: client.get_caller_identity().caller == "two")
    cluster.cli(f"--as admin access revoke-token {first.credential_id}")
    revoked = cluster.client(token=(cluster.home / "one.token").read_text())
    with revoked, pytest.raises(errors.Unauthenticated, match="CREDENTIAL_REVOKED"):
        revoked.get_caller_identity()


def test_certificate_is_replaced_once_its_key_matches(cluster, monkeypatch, caplog):
    def install(name):
        text = (cluster.home / "callers" / name).read_text()
        Path(f"my {Path(name).suffix}").write_text(text, "utf-8-sig", newline="\r\n")

    monkeypatch.setattr(_pool, "RELOAD_S", 0.05)
    install("app.pem")
    install("app.key")
    with cluster.client(certificate="my .pem", private_key="my .key") as kms:
        kms.get_caller_identity()
        install("admin.pem")
        eventually(lambda: "is not the PEM key of" in caplog.text)
        assert kms.get_caller_identity().caller == "app"
        install("admin.key")
        eventually(lambda: kms.get_caller_identity().caller == "admin")


def test_certificates_of_another_ca_are_reported(cluster, pki):
    with cluster.client(root=pki / "other.pem") as kms, pytest.raises(errors.TlsError) as raised:
        kms.create_key("AES_256")
    assert not raised.value.outcome_unknown
    stranger = cluster.client(certificate=pki / "other.pem", private_key=pki / "other.key")
    with stranger, pytest.raises(errors.TlsError):
        stranger.get_caller_identity()


def test_token_of_16_kib_reaches_the_node(cluster):
    with cluster.client(token="x" * 16384) as kms, pytest.raises(errors.Unauthenticated, match="neither"):
        kms.get_caller_identity()
    with pytest.raises(errors.ConfigError, match="1 to 16384"):
        cluster.client(token="x" * 16385)


def test_idle_client_does_not_delay_a_shutdown(cluster):
    node = cluster.nodes()[-1]
    folder = cluster.home / node["name"]
    pid = int((folder / "pid").read_text())
    with cluster.client([node["client-address"]]) as kms:
        kms.get_caller_identity()
        eventually(lambda: sum(node.healthy for node in kms.nodes()) == len(cluster.nodes()))
        with open(os.pidfd_open(pid)) as process:
            os.kill(pid, signal.SIGTERM)
            assert select.select([process], [], [], 60)[0]
    log = next(folder.glob("*log")).read_text()
    cluster.cli(f"dev start-node {node['name']}")
    assert "shutting down" in log and "calls were still in flight" not in log


def test_batch_of_any_length_is_split_and_keeps_its_order(cluster, kms):
    key = kms.create_key("AES_256").key.key_id
    assert kms.encrypt_batch([]) == []
    # Over the limits of items and of bytes, with one item that is too large for any batch.
    rows = [b"%d" % row for row in range(600)] + [bytes([row]) * 65536 for row in range(40)]
    rows.insert(300, bytes(65537))
    encrypted = kms.encrypt_batch(types.EncryptRequest(key, row) for row in rows)
    assert encrypted.pop(300).error.reason == "REQUEST_TOO_LARGE"
    del rows[300]
    async_client = cluster.client(cls=twinkeep.AsyncClient)
    items = [types.DecryptRequest(result.ciphertext) for result in encrypted]
    decrypted = asyncio.run(async_client.decrypt_batch(items, min_state_index=kms.state_index))
    asyncio.run(async_client.close())
    assert [result.plaintext for result in decrypted] == rows


def test_items_over_the_cpu_budget_of_a_batch_are_sent_again(kms):
    signer = kms.create_key("RSA_2048", usage="SIGN_VERIFY").key.key_id
    signed = kms.sign_batch([types.SignRequest(signer, b"%d" % row) for row in range(256)], timeout=120)
    assert all(signed) and kms.verify(signer, b"255", signed[255].signature)


def test_more_calls_than_a_connection_allows_wait_their_turn(cluster):
    async def call_together():
        async with cluster.client(cluster.addresses()[:1], twinkeep.AsyncClient, discover=False) as kms:
            return await asyncio.gather(*(kms.generate_random(16, timeout=120) for _ in range(400)))

    assert len({response.data for response in asyncio.run(call_together())}) == 400


def test_debug_logs_of_all_libraries_have_no_token(cluster, caplog):
    caplog.set_level("DEBUG")
    with cluster.client(token="canary-" * 8) as kms, pytest.raises(errors.Unauthenticated):
        kms.get_caller_identity()
    assert not [r for r in caplog.records if "canary" in r.message or "Encoded header" in r.message]
