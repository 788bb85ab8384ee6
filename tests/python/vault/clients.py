"""Unmodified programs that use Vault's API."""

import base64
import json
import shlex
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from harness import (
    CA,
    admin,
    b64,
    background,
    cli,
    connect,
    env_of,
    eventually,
    free_address,
    guide_example,
    has,
    real_vault,
    run,
    send,
    sign_in,
)
from migration import migrate


def check_dev_credentials(_):
    path = Path("vault/env")
    assert path.stat().st_mode & 0o077 == 0
    variables = dict(word.split("=", 1) for word in shlex.split(path.read_text()) if word != "export")
    assert Path(variables["VAULT_CACERT"]).samefile(CA)
    client = connect(variables["VAULT_ADDR"], variables["VAULT_TOKEN"])
    client.secrets.transit.encrypt_data("dev", b64(b"hello"))
    client.secrets.kv.v2.create_or_update_secret("dev", {"password": "hunter2"})
    assert "AES_256" in eventually(lambda: cli("key describe main/alias/dev"))
    assert "hunter2" in eventually(lambda: cli("secret get dev --instance main"))


def check_policy_of_the_guide(client):
    native = guide_example("json", "vault-migration", "reference")
    for language, policy in [("json", native), ("hcl", guide_example("hcl", "vault-policies"))]:
        Path("policy").write_text(policy)
        put = f"access put-policy --caller shop-{language} --instance {client.name} --file"
        admin(f"{put} policy")
        assert_access_of_shop(client, sign_in(f"shop-{language}"))
    assert "in one file" in run(f"twinkeep --as admin {put} policy --name second", code=2).stderr
    lossy = Path("policy").read_text() + 'path "pki/*" { capabilities = ["read"] }'
    for flag, code in {"": 2, "--accept-losses": 0}.items():
        assert (
            'path "pki/*"'
            in run(f"twinkeep --as admin {put} - --replace {flag}", code=code, stdin=lossy).stderr
        )


def assert_access_of_shop(client, shop):
    client.secrets.transit.create_key("orders")
    ciphertext = shop.secrets.transit.encrypt_data("orders", b64(b"hello"))["data"]["ciphertext"]
    assert send(shop, "PUT", "transit/decrypt/orders", {"ciphertext": ciphertext})[0] == 403
    for path, status in {"shop/db": 200, "shop/root": 403, "bank": 403}.items():
        client.secrets.kv.v2.create_or_update_secret(path, {"password": "hunter2"})
        assert send(shop, "GET", f"secret/data/{path}")[0] == status, path
        client.secrets.kv.v2.delete_metadata_and_all_versions(path)


def check_vault_cli(client):
    def vault(line, code=0):
        return run(f"vault {line}", env_of(client), code).stdout

    has(json.loads(vault("status -format=json")), sealed=False, initialized=True)
    assert "expire_time" in vault("token lookup")
    run("vault login -no-store -", env_of(client), stdin=client.token)
    vault("secrets enable -path=team/kv kv-v2")
    assert {"transit/", "secret/", "team/kv/"} <= set(vault("secrets list").split())

    vault("write -f transit/keys/cli")
    old = vault(f"write -field=ciphertext transit/encrypt/cli plaintext={b64(b'dawn')}")
    vault("write -f transit/keys/cli/rotate")
    new = vault(f"write -field=ciphertext transit/rewrap/cli ciphertext={old}")
    vault("write transit/keys/cli/config min_decryption_version=2")
    assert vault(f"write -field=plaintext transit/decrypt/cli ciphertext={new}") == b64(b"dawn")
    vault(f"write transit/decrypt/cli ciphertext={old}", code=2)
    assert vault("read -field=latest_version transit/keys/cli") == "2"
    assert "cli" in vault("list transit/keys").split()

    for mount in ["secret", "team/kv"]:
        path = f"{mount}/shop/db"
        vault(f"kv put -mount={mount} -cas=0 shop/db user=shop password=one")
        vault(f"kv put -cas=0 {path} password=late", code=2)
        vault(f"kv patch {path} password=two")
        assert json.loads(vault(f"kv get -format=json -field=data {path}")) == {
            "user": "shop",
            "password": "two",
        }
        vault(f"kv delete {path}")
        assert "password" not in vault(f"kv get {path}")
        vault(f"kv undelete -versions=2 {path}")
        vault(f"kv rollback -version=1 {path}")
        vault(f"kv destroy -versions=1 {path}")
        assert vault(f"kv get -field=password {path}") == "one"
        vault(f"kv metadata put -max-versions=5 -custom-metadata=owner=ann {path}")
        assert "owner:ann" in vault(f"kv metadata get {path}")
        assert json.loads(vault(f"kv list -format=json {mount}")) == ["shop/"]
        vault(f"kv metadata delete {path}")
        vault(f"kv get {path}", code=2)


def check_sops(client):
    env, text, file = env_of(client), "password: hunter2\n", Path("sops.yaml")
    file.write_text(text)
    with real_vault() as vault:
        vault.secrets.transit.create_key("sops", exportable=True)
        run(f"sops encrypt -i --hc-vault-transit {vault.url}/v1/transit/keys/sops {file}", env_of(vault))
        migrate(vault, client, "transit/sops")
    file.write_text(file.read_text().replace(vault.url, client.url))
    run(f"sops rotate -i {file}", env)
    assert "vault:v2:" in file.read_text() and "hunter2" not in file.read_text()
    assert run(f"sops decrypt {file}", env).stdout == text


def check_cosign(client):
    env, key, blob = env_of(client), "hashivault://cosign", Path("blob")
    blob.write_bytes(b"release 1.0")
    run(f"cosign generate-key-pair --kms {key}", env)
    offline = "--tlog-upload=false --use-signing-config=false --new-bundle-format=false"
    run(f"cosign sign-blob --yes --key {key} {offline} --output-signature blob.sig {blob}", env)
    public_key = serialization.load_pem_public_key(Path("cosign.pub").read_bytes())
    signature = base64.b64decode(Path("blob.sig").read_text())
    public_key.verify(signature, blob.read_bytes(), ec.ECDSA(hashes.SHA256()))
    verify = f"cosign verify-blob --key {key} --insecure-ignore-tlog --new-bundle-format=false"
    run(f"{verify} --signature blob.sig {blob}", env)
    blob.write_bytes(b"release 1.1")
    run(f"{verify} --signature blob.sig {blob}", env, code=1)


def check_transit_seal(client):
    client.secrets.transit.create_key("unseal")
    address = free_address()
    config = {
        "disable_mlock": True,
        "storage": {"file": {"path": "sealed-vault"}},
        "listener": {"tcp": {"address": address, "tls_disable": True}},
        "seal": {"transit": {"mount_path": "transit/", "key_name": "unseal"}},
    }
    Path("sealed.json").write_text(json.dumps(config))
    server, sealed = "vault server -config=sealed.json", connect(f"http://{address}", "none")
    with background(server, env_of(client)):
        has(eventually(sealed.sys.read_seal_status), type="transit")
        sealed.token = sealed.sys.initialize(recovery_shares=1, recovery_threshold=1)["root_token"]
        eventually(lambda: sealed.sys.enable_secrets_engine("kv"))
        sealed.write_data("kv/plan", data={"when": "dawn"})
    client.secrets.transit.rotate_key("unseal")
    with background(server, env_of(client)):
        has(eventually(lambda: sealed.read("kv/plan"))["data"], when="dawn")
