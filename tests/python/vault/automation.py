"""Vault Agent, Ansible and Terraform's Vault provider, with their default settings."""

import json
import shutil
import time
from pathlib import Path

from harness import CA, ENV, TOOLS, background, env_of, eventually, has, run
from issuer import Issuer
from logins import app_role, jwt_role

TTL_S = 15
HERE = Path(__file__).parent


def run_agent(client, name, method, config, variables):
    """Checks that one token still renders a template after three of its lifetimes."""
    output, sink = Path(f"{name}.out"), Path(f"{name}.sink")
    template = '{{ with secret "secret/NAME/db" }}{{ .Data.data.password }}{{ end }}'.replace("NAME", name)
    settings = {
        "auto_auth": {
            "method": [{"type": method, "config": config}],
            "sinks": [{"sink": {"type": "file", "config": {"path": str(sink)}}}],
        },
        "template": [{"contents": template, "destination": str(output)}],
        # The default is five minutes.
        "template_config": {"static_secret_render_interval": "2s"},
    }
    Path("agent.json").write_text(json.dumps(settings))

    def shows(password):
        assert sink.exists() and output.exists() and output.read_text() == password

    with background(
        "vault agent -config=agent.json", ENV | {"VAULT_ADDR": client.url, "VAULT_CACERT": CA} | variables
    ):
        eventually(lambda: shows("one"))
        token = sink.read_text()
        time.sleep(3 * TTL_S)
        client.secrets.kv.v2.create_or_update_secret(f"{name}/db", {"password": "two"})
        eventually(lambda: shows("two"))
        assert sink.read_text() == token


def check_agent_with_an_approle(client):
    role_id, secret_id = app_role(client, "host", ttlS=TTL_S, periodic=True)
    Path("role-id").write_text(role_id)
    Path("secret-id").write_text(secret_id)
    run_agent(
        client, "host", "approle", {"role_id_file_path": "role-id", "secret_id_file_path": "secret-id"}, {}
    )


def check_agent_outlives_its_jwt(client):
    issuer = Issuer(client.name)
    jwt_role(client, "jwt", "ci", ttlS=TTL_S)
    Path("jwt").write_text(issuer.jwt(2 * TTL_S))
    run_agent(client, "ci", "jwt", {"path": "jwt", "role": "ci"}, {"VAULT_NAMESPACE": client.name})


def check_ansible(client):
    role_id, secret_id = app_role(client, "play")
    client.sys.enable_secrets_engine("kv")
    env = env_of(client) | {
        "LC_ALL": "C.UTF-8",
        "ANSIBLE_HASHI_VAULT_ROLE_ID": role_id,
        "ANSIBLE_HASHI_VAULT_SECRET_ID": secret_id,
    }
    run(f"{TOOLS}/ansible/bin/ansible-playbook {HERE}/playbook.yml", env)
    has(client.read("secret/data/play/copy")["data"], data={"password": "one"})


def check_terraform(client):
    plugins = TOOLS / "terraform-provider-vault/plugins"
    Path(".tofurc").write_text(f'provider_installation {{\n filesystem_mirror {{ path = "{plugins}" }}\n}}\n')
    shutil.copy(HERE / "main.tf", ".")
    env = env_of(client) | {"CHECKPOINT_DISABLE": "1", "TF_CLI_ARGS": "-no-color"}
    run("tofu init", env)
    for text in ["one", "two"]:
        env["TF_VAR_text"] = text
        run("tofu apply -auto-approve", env)
        run("tofu plan -detailed-exitcode", env)
        assert run("tofu output -raw decrypted", env).stdout == text
        has(client.read("sys/mounts/tf/keys"), description=text)
        has(client.read("tf/kv1/db"), data={"password": text})
        has(client.read("tf/kv2/data/db")["data"], data={"password": text})
    run("tofu destroy -auto-approve", env)
    assert not [path for path in client.read("sys/mounts")["data"] if path.startswith("tf/")]
