"""An application writes to a real Vault. The same code reads it all from Vault, then from Twinkeep."""

import json
import re

from harness import (
    b64,
    cli,
    env_of,
    eventually,
    fails,
    guide_example,
    guide_examples,
    has,
    real_vault,
    run,
    send,
    tenant,
)
from hvac.exceptions import InvalidRequest

TYPES = [
    "aes256-gcm96",
    "aes128-gcm96",
    "chacha20-poly1305",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
]
KEYS = (
    {("transit", kind): {"type": kind} for kind in TYPES}
    | {("team/keys", f"derived.{kind}"): {"type": kind, "derived": True} for kind in TYPES[:4]}
    | {("transit", "hmac"): {"type": "hmac", "key_size": 200}}
)
SECRETS = [("secret", "shop"), ("secret", "shop/eu/db"), ("secret", "empty"), ("team/kv", "shop")]
MESSAGE, CONTEXT, AAD = b64(b"attack at dawn"), b64(b"tenant 7"), b64(b"row 12")


def command(client, arguments=""):
    twinkeep = f"twinkeep --token-file {client.name}.token"
    return f"{twinkeep} migrate vault --instance {client.name} {arguments}"


def migrate(vault, client, arguments="", code=0):
    """Returns `STATUS: notes` by path."""
    ran = run(command(client, f"--output json {arguments}"), env_of(vault), code)
    assert ran.stdout, ran.stderr
    items = json.loads(ran.stdout)["items"]
    return {path: f"{item['status']}: {' '.join(item['notes'])}" for path, item in items.items()}


def paths(report, status):
    return {path for path, text in report.items() if text.startswith(status)}


def write(client, path, **body):
    response = client.write_data(path, data=body)
    return response["data"] if isinstance(response, dict) else None


def write_keys(client):
    """Uses three versions of each key. Returns the requests that read the results, with their responses."""
    samples = []
    for (mount, name), options in KEYS.items():
        key = write(client, f"{mount}/keys/{name}", **options)
        for version in [1, 2, 3]:
            if version > 1:
                write(client, f"{mount}/keys/{name}/rotate")
            signed, verify = {"input": MESSAGE, "context": CONTEXT}, f"{mount}/verify/{name}"
            mac = write(client, f"{mount}/hmac/{name}", input=MESSAGE)
            samples.append((verify, signed | mac, {"valid": True}))
            samples.append((f"{mount}/hmac/{name}", {"input": MESSAGE, "key_version": version}, mac))
            for padding in ["pss", "pkcs1v15"] if key["supports_signing"] else []:
                body = signed | {"signature_algorithm": padding}
                body["signature"] = write(client, f"{mount}/sign/{name}", **body)["signature"]
                samples += [
                    (verify, body, {"valid": True}),
                    (verify, body | {"input": AAD}, {"valid": False}),
                ]
            extras = [{}] if key["supports_signing"] else [{}, {"associated_data": AAD}]
            for extra in extras if key["supports_encryption"] else []:
                body = extra | {"context": CONTEXT}
                encrypted = write(client, f"{mount}/encrypt/{name}", plaintext=MESSAGE, **body)
                body["ciphertext"] = encrypted["ciphertext"]
                samples.append((f"{mount}/decrypt/{name}", body, {"plaintext": MESSAGE}))
    return samples


def write_secrets(client):
    eventually(lambda: write(client, "team/kv/config", max_versions=20, cas_required=True))
    write(client, "secret/metadata/empty", custom_metadata={"owner": "Zoë <ops>", "a": "b"}, max_versions=3)
    write(client, "secret/metadata/shop", delete_version_after="1000h")
    write(client, "secret/data/shop", data={})
    for number in range(13):
        data = {"password": f"<pässword {number}>\n", "nested": {"list": [number, 0.1, None, True]}}
        for path in ["secret/data/shop/eu/db", "team/kv/data/shop"]:
            write(client, path, data=data, options={"cas": number})
    write(client, "secret/destroy/shop/eu/db", versions=[7])


def read_all(client, samples):
    """Checks the samples, and returns the public keys and secrets."""
    for path, body, expected in samples:
        actual = write(client, path, **body)
        assert expected.items() <= actual.items(), (path, body, actual)
    seen = {"config": client.read("team/kv/config")["data"]}
    for mount, name in KEYS:
        key = client.read(f"{mount}/keys/{name}")["data"]
        seen[mount, name] = [key.get(field) for field in ["type", "derived", "deletion_allowed", "key_size"]]
        if key["supports_signing"]:
            seen[mount, name].append({number: one["public_key"] for number, one in key["keys"].items()})
    for mount, path in SECRETS:
        metadata = client.secrets.kv.v2.read_secret_metadata(path, mount)["data"]
        fields = ["current_version", "custom_metadata", "max_versions", "delete_version_after"]
        seen[mount, path] = [metadata[field] for field in fields] + [metadata["created_time"][:19]]
        seen[mount] = client.secrets.kv.v2.list_secrets("", mount)["data"]["keys"]
        for number, version in metadata["versions"].items():
            status, read = send(client, "GET", f"{mount}/data/{path}?version={number}")
            times = [version[field][:19] for field in ["created_time", "deletion_time"]]
            seen[mount, path, number] = (status, read["data"]["data"], version["destroyed"], times)
    return seen


def check_commands_of_the_guide(_client):
    client = tenant()
    with real_vault() as vault:
        write(vault, "transit/keys/orders", exportable=True)
        ciphertext = write(vault, "transit/encrypt/orders", plaintext=MESSAGE)["ciphertext"]
        write(vault, "secret/data/shop", data={"a": "b"})
        vault.sys.create_or_update_policy("migrate", guide_example("hcl", "vault-migration"))
        vault.token = vault.auth.token.create(policies=["migrate"])["auth"]["client_token"]
        access, *steps = (
            block.replace("--instance main", f"--instance {client.name}")
            for block in guide_examples("sh", "vault-migration")
        )
        run("bash -e", stdin=access.replace("twinkeep access", "twinkeep --as admin access"))
        eventually(lambda: cli("--token-file mover.token whoami"))
        script, count = re.subn(r"VAULT_ADDR=\S+", f"VAULT_ADDR={vault.url}", "".join(steps))
        assert count == 1
        run("bash -e", env_of(vault), stdin=script)
    eventually(lambda: has(write(client, "transit/decrypt/orders", ciphertext=ciphertext), plaintext=MESSAGE))
    eventually(lambda: has(client.secrets.kv.v2.read_secret("shop")["data"], data={"a": "b"}))


def check_everything_is_readable_without_vault_and_one_zone(client):
    with real_vault(tls=True) as vault:
        vault.sys.enable_secrets_engine("transit", path="team/keys")
        vault.sys.enable_secrets_engine("kv-v2", path="team/kv")
        samples = write_keys(vault)
        write_secrets(vault)
        expected = read_all(vault, samples)
        for mount, name in KEYS:
            write(vault, f"{mount}/keys/{name}/config", exportable=True)
        policy = guide_example("hcl", "vault-migration")
        policy += policy.replace("transit/", "team/keys/").replace("secret/", "team/kv/")
        vault.sys.create_or_update_policy("migrate", policy)
        vault.token = vault.auth.token.create(policies=["migrate"])["auth"]["client_token"]

        everything = {"/".join(item) for item in [*KEYS, *SECRETS]} | {"team/keys/", "team/kv/", "secret/"}
        assert paths(migrate(vault, client, "--dry-run"), "WILL_COPY") == everything
        assert client.list("transit/keys") is None and client.list("secret/metadata") is None
        assert paths(migrate(vault, client, "--rotate"), "COPIED") == everything
        assert paths(migrate(vault, client), "UP_TO_DATE") >= everything

    cli("dev kill-zone a")
    actual = read_all(client, samples)
    assert actual == expected, [
        (one, actual.get(at)) for at, one in expected.items() if actual.get(at) != one
    ]

    transit, name = client.secrets.transit, "aes256-gcm96"
    old = next(body["ciphertext"] for path, body, _ in samples if path == f"transit/decrypt/{name}")
    new = transit.rewrap_data(name, old)["data"]["ciphertext"]
    assert old.startswith("vault:v1:") and new.startswith("vault:v4:")
    eventually(lambda: transit.update_key_configuration(name, min_decryption_version=4))
    has(transit.decrypt_data(name, new)["data"], plaintext=MESSAGE)
    fails(InvalidRequest, transit.decrypt_data, name, old)
    has(write(client, "team/kv/data/shop", data={}, options={"cas": 13}), version=14)
