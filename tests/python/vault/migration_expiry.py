"""`migrate vault` keeps or names everything that would later expire."""

import json
from pathlib import Path

import hvac
from harness import admin, connect, guide_example, has, real_vault
from migration import migrate, write
from roles import make_cluster_admin


def check_kv1_mount_keeps_its_lease(client: hvac.Client) -> None:
    with real_vault() as vault:
        write(vault, "sys/mounts/cfg", type="kv", config={"default_lease_ttl": "10s"})
        write(vault, "cfg/db", password="old")
        migrate(vault, client, "cfg")
        has(client.read("cfg/db"), lease_duration=10)
        assert migrate(vault, client, "cfg")["cfg/"] == "UP_TO_DATE: "
        admin(f"instance mount {client.name} cfg --engine kv1 --lease 1m")
        assert "keeps its lease of 60 s" in migrate(vault, client, "cfg")["cfg/"]


def check_dry_run_lists_static_tokens_and_token_roles(client: hvac.Client) -> None:
    with real_vault() as vault:
        vault.sys.create_or_update_policy("migrate", guide_example("hcl", "vault-migration"))
        mover = connect(vault.url, vault.auth.token.create(policies=["migrate"])["auth"]["client_token"])
        write(vault, "auth/token/roles/nomad", allowed_policies="jobs")
        cron = vault.auth.token.create(policies=["jobs"], display_name="cron", period="24h")["auth"]
        report = migrate(mover, client, "auth --dry-run")
        assert report["auth/token/roles/nomad"].startswith("OTHER_ENGINE")
        assert "token-cron" in report["auth/token/"], report
        assert cron["accessor"] not in str(report)


def check_kubernetes_role_gets_discovery_and_keeps_its_limits(client: hvac.Client) -> None:
    make_cluster_admin(client)
    path = "auth/pods/role/web"
    with real_vault() as vault:
        vault.sys.enable_auth_method("kubernetes", path="pods")
        write(vault, path, bound_service_account_names="web", bound_service_account_namespaces="shop")
        note = migrate(vault, client, "auth/pods --dry-run", code=1)[path]
        remedy = next(part for part in note.split("`") if "put-jwt-issuer" in part)
        assert "--jwks" not in remedy and "EKS" in note, note

        key = '{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}'
        Path("pods.json").write_text(f'{{"keys": [{key}]}}')
        admin("access put-jwt-issuer pods --logins-only --issuer i --audience a --jwks-file pods.json")
        assert "no TokenReview" in migrate(vault, client, "auth/pods --jwt-issuer pods=pods")[path]

        role = f"pods/web --instance {client.name}"
        copy = json.loads(admin(f"access login-role describe {role}"))
        same = f"--caller {copy['caller']} --description '{copy['description']}' --issuer pods"
        admin(
            f"access login-role put {role} {same} --replace --claim sub=x --expire-with-jwt --max-jwt-age 2h"
        )
        migrate(vault, client, "auth/pods --copy-missing --replace-changed")
        later = json.loads(admin(f"access login-role describe {role}"))
        has(later, claims=copy["claims"], expire_with_jwt=True, max_jwt_age_s=7200)
