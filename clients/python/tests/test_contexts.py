"""A context means the same here as in the CLI and in Rust, whose tests read the same cases."""

import json
import os
from pathlib import Path

import pytest
from support import REPOSITORY

import twinkeep
from twinkeep import _context, errors, types
from twinkeep._request import Kind, prepare
from twinkeep._schema import POOL

CASES = json.loads((REPOSITORY / "tests/vectors/contexts.json").read_text())
SERVICES = [POOL.FindServiceByName(f"twinkeep.v1.{name}Service") for name in ("Key", "Crypto", "Secret")]
METHODS = {method.name: method.full_name for service in SERVICES for method in service.methods}
LAYOUT = """[[node]]
zone = "a"
witness = false
client-address = "127.0.1.1:7100"
[[node]]
zone = "w"
witness = true
client-address = "127.0.3.1:7100"
"""


def write(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(text.encode())


@pytest.mark.parametrize("case", CASES["selection"], ids=lambda case: case["name"])
def test_selection(case, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", os.path.abspath("config"))
    for name, value in case.get("environment", {}).items():
        monkeypatch.setenv(name, value)
    for name, text in case.get("files", {}).items():
        write(name, CASES["texts"][text])
    if "dev" in case:
        write(f"{case['dev']}/layout.toml", LAYOUT)
    if "error" in case:
        with pytest.raises(errors.ConfigError) as raised:
            _context.load(case.get("context"), case.get("config"))
        assert case["error"] in str(raised.value)
        return
    loaded = _context.load(case.get("context"), case.get("config"))
    found = {k: os.path.relpath(v) if isinstance(v, Path) else v for k, v in loaded.items() if v is not None}
    is_dev = case["expect"]["endpoints"] == "dev"
    assert found == case["expect"] | ({"endpoints": ["a=127.0.1.1:7100"]} if is_dev else {})


@pytest.mark.parametrize("case", CASES["requests"], ids=lambda case: case["method"])
def test_instance_is_applied(case):
    sent = prepare(METHODS[case["method"]], Kind.READ, case["request"], "staging")
    assert {field.name: value for field, value in sent.ListFields()} == case["request"] | case["changed"]


def test_context_reads_and_writes_its_own_instance(twinkeep_server, tmp_path):
    """The client used to drop the instance, and overwrote the secret of the same name in the default one."""
    cli, callers = twinkeep_server.cli, twinkeep_server.home / "callers"
    cli("--as", "admin", "instance", "create", "staging")
    cli("--as", "admin", "access", "set-default-instances", "app", "--instance", "main")
    config = ("--config", str(tmp_path / "contexts.toml"))
    write(config[1], "")
    with twinkeep_server.client(instance="main") as main:
        main.create_secret("db/password", b"production")
        main.create_secret("db/password", b"staging", instance_id="staging")
        main.create_alias("alias/shared", twinkeep_server.key_id)
        cli(
            *(*config, "context", "set", "staging", "--instance", "staging"),
            *("--endpoint", main.nodes()[0].address, "--root", str(callers / "endpoint-root.pem")),
            *("--certificate", str(callers / "app.pem"), "--private-key", str(callers / "app.key")),
        )
        with twinkeep.Client.from_context("staging", config=config[1]) as kms:
            assert (kms.instance, kms.get_secret_value("db/password").value) == ("staging", b"staging")
            kms.put_secret_value("db/password", b"test")
            key = kms.create_key("AES_256", setup=types.KeySetup(alias="alias/shared")).key.key_id
            assert [found.key_id for found in kms.list_aliases()] == [key]
            assert kms.encrypt_batch([types.EncryptRequest("alias/shared", b"x")])[0].key_id == key
            assert kms.encrypt("main/alias/shared", b"x").key_id == twinkeep_server.key_id
            assert kms.delete_alias("alias/shared").key_id == key
        assert main.get_secret_value("db/password").value == b"production"
    assert cli(*config, "--context", "staging", "secret", "get", "db/password").strip() == "test"
    with twinkeep.Client.from_context("staging", config=config[1], instance="main") as kms:
        assert kms.get_secret_value("db/password").value == b"production"
