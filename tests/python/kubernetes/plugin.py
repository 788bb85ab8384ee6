"""The KMS v2 plug-in, called with gRPC."""

import importlib
import sys
from pathlib import Path

import grpc
from agents import admin, agent, blocked, configure, is_ready, metric, refusal, zone_b_lagging
from harness import REPOSITORY, create_key, eventually, run

run(
    f"{sys.executable} -m grpc_tools.protoc --python_out=. kms.proto -I",
    REPOSITORY / "crates/apps/agent/proto",
)
sys.path.append(".")
MESSAGES = vars(importlib.import_module("kms_pb2"))


def call(name, **fields):
    with grpc.insecure_channel("unix:kms.sock", [("grpc.default_authority", "localhost")]) as channel:
        method = channel.unary_unary(f"/v2.KeyManagementService/{name}")
        try:
            response = method(MESSAGES[f"{name}Request"](**fields).SerializeToString(), timeout=30)
        except grpc.RpcError as error:
            raise OSError(f"{error.code().name}: {error.details()}") from None
    return MESSAGES[f"{name}Response"].FromString(response)


def failure(name, **fields):
    try:
        response = call(name, **fields)
    except OSError as error:
        return str(error)
    raise AssertionError(response)


def granted_key(options=""):
    key = create_key(options)
    admin(f"access grant kms --role KEY_USER --key {key}")
    return key


def use(key, *decrypt_keys, zone="a"):
    section = f'[kubernetes]\nkey = "{key}"\nsocket = "kms.sock"\nstate-file = "kms.json"'
    configure("kms", section + (f"\ndecrypt-keys = {list(decrypt_keys)}" if decrypt_keys else ""), zone)


def key_id():
    return eventually(lambda: call("Status").key_id)


def check_bad_requests_and_a_disabled_key_are_refused():
    key = granted_key("--alias alias/kms")
    use("alias/kms")
    assert "kubernetes.key: give the key's id" in refusal()
    use(key)
    with agent() as process:
        eventually(is_ready)
        assert key_id() == f"{key}/1"
        assert Path("kms.sock").stat().st_mode & 0o777 == 0o600
        own = call("Encrypt", plaintext=bytes(512)).ciphertext
        assert len(own) <= 1024
        assert "at most 512" in failure("Encrypt", plaintext=bytes(513))
        assert "OUT_OF_RANGE" in failure("Decrypt", ciphertext=bytes(70_000))
        run(f"twinkeep crypto encrypt --key {key} -o foreign", stdin="another application's")
        foreign = Path("foreign").read_bytes()
        assert "key_id" not in failure("Decrypt", ciphertext=foreign, key_id=f"{key}/1")
        for ciphertext, version in [(own, 2), (own[:-1], 1), (b"", 1)]:
            assert "INVALID_ARGUMENT" in failure("Decrypt", ciphertext=ciphertext, key_id=f"{key}/{version}")
        run(f"twinkeep key disable {key}")
        assert "KEY_DISABLED" in eventually(lambda: failure("Status"))
        assert not is_ready()
        assert metric('kubernetes_calls_total{outcome="error"}') >= 6
        process.terminate()
        assert process.wait(30) == 0


def check_replaced_key_decrypts_only_if_listed_and_returns_with_a_new_id():
    first, second = granted_key(), granted_key()
    use(first)
    with agent():
        old = eventually(lambda: call("Encrypt", plaintext=b"seed"))
    use(second)
    with agent():
        assert key_id() == f"{second}/1"
        error = failure("Decrypt", ciphertext=old.ciphertext, key_id=old.key_id)
        assert "PERMISSION_DENIED" in error and "kubernetes.decrypt-keys" in error, error
    use(second, "alias/kms")
    assert "kubernetes.decrypt-keys: give the key's id" in refusal()
    use(second, first)
    with agent():
        assert key_id() == f"{second}/1"
        assert call("Decrypt", ciphertext=old.ciphertext, key_id=old.key_id).plaintext == b"seed"
    use(first)
    with agent():
        assert call("Status").key_id == f"{first}/1/1"
        new = call("Encrypt", plaintext=b"seed")
    with agent():
        assert key_id() == new.key_id == f"{first}/1/1"
        run(f"twinkeep key rotate {first}")
        eventually(lambda: key_id() == f"{first}/2")
        for each in [old, new]:
            assert call("Decrypt", ciphertext=each.ciphertext, key_id=each.key_id).plaintext == b"seed"


def check_unwritable_state_file_fails_no_call():
    key, file = granted_key(), Path("kms.json")
    use(key)
    with agent():
        assert key_id() == f"{key}/1"
        file.unlink()
        file.mkdir()
        run(f"twinkeep key rotate {key}")
        eventually(lambda: call("Status").key_id == f"{key}/2", 30)
        file.rmdir()
        assert key_id() == f"{key}/2" and f'"{key}":2' in file.read_text()


def slow_key_id_does_not_go_back_at_a_lagging_node_after_a_restart():
    key = granted_key()
    use(key, zone="b")
    with blocked("a", "client"), agent():
        assert key_id() == f"{key}/1"
    with zone_b_lagging():
        run(f"twinkeep key rotate {key}")
        with blocked("b", "client"), agent():
            eventually(lambda: key_id() == f"{key}/2")
        with agent():
            for _ in range(5):
                new = call("Encrypt", plaintext=b"seed")
                assert new.key_id == call("Status").key_id == f"{key}/2"
        with blocked("a", "client"):
            with agent():
                assert call("Status").key_id.startswith(f"{key}/1/")
            # Only the file prevented the older id.
            Path("kms.json").unlink()
            with agent():
                assert key_id() == f"{key}/1"
