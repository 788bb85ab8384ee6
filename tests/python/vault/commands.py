"""Commands of the `vault` CLI and of curl that reach beyond keys and secrets."""

import json
from pathlib import Path

import hvac
from harness import admin, env_of, fails, has, run, sign_in
from logins import app_role
from migration import write


def with_policy(client: hvac.Client, caller: str, rules: dict[str, list[str]]) -> hvac.Client:
    """Returns a client of a new caller with a policy in Vault's format."""
    paths = {path: {"capabilities": granted} for path, granted in rules.items()}
    Path(f"{caller}.json").write_text(json.dumps({"path": paths}))
    admin(f"access put-policy --caller {caller} --instance {client.name} --file {caller}.json")
    return sign_in(caller)


def check_login_takes_a_form(client: hvac.Client) -> None:
    role_id, secret_id = app_role(client, "form")
    url, headers = f"{client.url}/v1/auth/approle/login", {"X-Vault-Namespace": client.name}
    form = client.session.post(url, {"role_id": role_id, "secret_id": secret_id}, headers=headers)
    assert form.ok and form.json()["auth"]["client_token"], form.text
    assert (
        client.session.post(url, {"role_id": role_id, "secret_id": "x"}, headers=headers).status_code == 400
    )


def check_wildcard_policy_rolls_back_after_enable_versioning(client: hvac.Client) -> None:
    run("vault secrets enable -path=old kv", env_of(client))
    app = env_of(with_policy(client, "upgraded", {"old/*": ["create", "read", "update", "delete", "list"]}))
    run("vault kv put old/db password=first", app)
    run("vault kv enable-versioning old", env_of(client))
    run("vault kv put old/db password=second", app)
    run("vault kv rollback -version=1 old/db", app)
    assert run("vault kv get -field=password old/db", app).stdout == "first"
    run("vault kv delete old/db", app)


def check_token_capabilities_and_hash(client: hvac.Client) -> None:
    app = env_of(
        with_policy(client, "asking", {"secret/data/*": ["read", "update"], "secret/data/a": ["deny"]})
    )
    assert run("vault token capabilities secret/data/b", app).stdout.strip() == "read, update"
    assert run("vault token capabilities secret/data/a", app).stdout.strip() == "deny"
    assert run("vault write -field=sum sys/tools/hash input=YWJj", app).stdout.startswith("ba7816bf")


def check_deny_on_a_token_path_is_refused(client: hvac.Client) -> None:
    rules = {"secret/data/*": ["read"], "auth/token/create": ["deny"]}
    assert "--no-child-tokens" in fails(AssertionError, with_policy, client, "childless", rules)


def check_one_ciphertext_has_several_spellings(client: hvac.Client) -> None:
    write(client, "transit/keys/spelled")
    text = write(client, "transit/encrypt/spelled", plaintext="aGk=")["ciphertext"].removeprefix("vault:v1:")
    for spelling in [f"vault:v01:{text}", f"vault:v+1:{text}", f"vault:v0:{text[:8]}\n{text[8:]}"]:
        has(write(client, "transit/decrypt/spelled", ciphertext=spelling), plaintext="aGk=")
    write(client, "transit/keys/spelled/rotate")
    write(client, "transit/keys/spelled/config", min_decryption_version=2)
    for version in ["0", "01", "2"]:
        ciphertext = f"vault:v{version}:{text}"
        fails(hvac.exceptions.InvalidRequest, write, client, "transit/decrypt/spelled", ciphertext=ciphertext)
