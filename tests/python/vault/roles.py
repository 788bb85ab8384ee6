"""`migrate vault` copies login roles, and a later run copies or reports each change."""

import base64
import json
import re
import time
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from harness import admin, connect, guide_example, has, real_vault, send, tenant
from migration import migrate, paths, write
from policies import log_in

ISSUER, KEY = "https://issuer.invalid", Ed25519PrivateKey.generate()
READER = 'path "secret/data/*" { capabilities = ["read"] }'
SHOP = "auth/approle/role/shop"


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwt(claims):
    claims = {"iss": ISSUER, "aud": "vault", "iat": int(time.time()), "exp": int(time.time()) + 600} | claims
    message = ".".join(encoded(json.dumps(part).encode()) for part in [{"alg": "EdDSA"}, claims])
    return f"{message}.{encoded(KEY.sign(message.encode()))}"


def make_cluster_admin(client):
    admin(f"access set-default-instances {client.name} --instance {client.name}")
    admin(f"access grant {client.name} --role ADMIN --cluster-wide")


def check_app_roles_follow_vault(client):
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        vault.sys.enable_auth_method("userpass")
        for name in ["reader", "unused"]:
            vault.sys.create_or_update_policy(name, READER)
        vault.sys.create_or_update_policy("migrate", guide_example("hcl", "vault-migration"))
        mover = connect(vault.url, vault.auth.token.create(policies=["migrate"])["auth"]["client_token"])
        write(vault, "secret/data/db", data={"a": "b"})
        cidrs = ["127.0.0.0/8", "9.0.0.1/32", "10.0.0.0/8"]
        write(vault, SHOP, token_policies="reader,limits", token_ttl=600, token_bound_cidrs=cidrs)
        write(vault, f"{SHOP}/role-id", role_id="shop-id")

        assert "VAULT_NAMESPACE" in migrate(mover, client, "--dry-run", code=1)[SHOP]
        make_cluster_admin(client)
        report = migrate(mover, client, "--dry-run")
        assert paths(report, "WILL_COPY") >= {SHOP, "sys/policies/acl/reader"}, report
        assert paths(report, "OTHER_ENGINE") >= {"auth/userpass/", "sys/policies/acl/unused"}
        assert "token_bound_cidrs also restricts the login" in report[SHOP]
        assert SHOP in paths(migrate(mover, client), "COPIED")
        assert SHOP in paths(migrate(mover, client), "UP_TO_DATE")
        (_, expected), (app, auth) = (log_in(server, "shop", "shop-id") for server in [vault, client])
        has(auth, **{name: expected[name] for name in ["policies", "lease_duration", "renewable"]})
        assert send(app, "GET", "secret/data/db")[0] == 200
        assert send(app, "POST", "auth/token/create", {})[0] == 403

        limits = """path "secret/data/db" { capabilities = ["deny"] }
            path "auth/token/create" { capabilities = ["update"] }
            path "pki/issue/web" { capabilities = ["update"] }"""
        vault.sys.create_or_update_policy("limits", limits)
        write(vault, SHOP, token_period=300)
        assert 'PARTIAL: path "pki/issue/web"' in migrate(mover, client, code=1)[SHOP]
        assert send(app, "GET", "secret/data/db")[0] == 403
        app, auth = log_in(client, "shop", "shop-id")
        assert auth["lease_duration"] == 300 and send(app, "POST", "auth/token/create", {})[0] == 200

        members = [expected["entity_id"]]
        write(vault, "identity/group", name="staff", policies="unused", member_entity_ids=members)
        assert "--ignore-identity" in migrate(mover, client, "--accept-losses", code=1)[SHOP]
        migrate(mover, client, "--accept-losses --ignore-identity")
        write(vault, SHOP, token_num_uses=1)
        assert "token_num_uses" in migrate(mover, client, "--accept-losses", code=1)[SHOP]
        vault.sys.disable_auth_method("approle")
        remedy = migrate(mover, client, code=1)[SHOP].split("`")[1]
        admin(remedy.removeprefix("twinkeep "))
        assert SHOP not in migrate(mover, client)


def check_changed_and_recreated_app_roles(client):
    make_cluster_admin(client)
    web, other = "auth/approle/role/web", "auth/approle/role/other"
    pki = "sys/policies/acl/pki"
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        vault.sys.create_or_update_policy("reader", READER)
        write(vault, pki, policy='path "pki/issue/web" { capabilities = ["update"] }')
        write(vault, "secret/data/web", data={"a": "b"})
        write(vault, web, token_policies="pki")
        write(vault, other, token_ttl=60)
        assert pki in paths(migrate(vault, client, "auth --dry-run", code=1), "WILL_COPY")
        migrate(vault, client, "auth secret/web --accept-losses")
        assert pki not in migrate(vault, client, other)

        secret_id = write(client, f"{web}/secret-id")["secret_id"]
        app = connect(client.url, "")
        app.auth.approle.login(vault.read(f"{web}/role-id")["data"]["role_id"], secret_id)
        assert send(app, "GET", "secret/data/web")[0] == 403
        write(vault, web, token_policies="reader")
        report = migrate(vault, client, f"{web} --copy-missing")
        assert "existing tokens" in report[web] and "no copied role" in report[pki]
        assert send(app, "GET", "secret/data/web")[0] == 200

        caller = re.search(r"caller (vault\.\S+)", report[web])[1]
        admin(f"access delete-policy --caller {caller} --instance {client.name} --name vault")
        for arguments in [f"{web} --dry-run", web]:
            refusal = migrate(vault, client, arguments, code=1)[web]
            assert "--copy-missing" in refusal and "copy it again, unless you pass --exclude" in refusal
            assert send(app, "GET", "secret/data/web")[0] == 403
        migrate(vault, client, f"{web} --copy-missing")
        assert send(app, "GET", "secret/data/web")[0] == 200

        vault.delete(web)
        write(vault, web, token_policies="reader")
        login = vault.read(f"{web}/role-id")["data"] | {"secret_id": secret_id}
        refusal = migrate(vault, client, f"{web} --accept-losses", code=1)[web]
        assert "role id has changed" in refusal
        admin(refusal.split("`")[1].removeprefix("twinkeep "))
        assert "deleted in Twinkeep" in migrate(vault, client, web, code=1)[web]
        assert web in paths(migrate(vault, client, f"{web} --copy-missing"), "COPIED")
        assert send(connect(client.url, ""), "POST", "auth/approle/login", login)[0] == 400
        log_in(client, "web", login["role_id"])
    for name in ["web", "other"]:
        admin(f"access login-role delete approle/{name} --instance {client.name}")


def check_role_opens_no_other_secret_and_keeps_an_admins_changes(_):
    client, path = tenant(), "auth/approle/role/kept"
    role = f"approle/kept --instance {client.name}"
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        vault.sys.create_or_update_policy("reader", READER)
        write(vault, path, token_policies="reader")
        write(vault, "secret/data/shop/db", data={})
        migrate(vault, client, "secret")
        write(client, "secret/data/payroll/db", data={})
        for flags in ["--dry-run", "", "--allow-access-to secret/shop"]:
            assert "secret/payroll/db" in migrate(vault, client, f"--accept-losses {flags}", code=1)[path]
        assert "kept" not in admin(f"access login-role list --instance {client.name}")
        vault.sys.create_or_update_policy("reader", READER.replace("*", "shop/*"))
        migrate(vault, client, "--accept-losses")

        admin(f"access login-role update {role} --secret-id-cidr 10.0.0.0/8")
        assert "--replace-changed" in migrate(vault, client, "--accept-losses", code=1)[path]
        assert "10.0.0.0/8" in admin(f"access login-role describe {role}")
        migrate(vault, client, "--accept-losses --replace-changed")
        assert "10.0.0.0/8" not in admin(f"access login-role describe {role}")
    admin(f"access login-role delete {role}")


def check_jwt_roles_accept_the_same_claims(client):
    make_cluster_admin(client)
    public = KEY.public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    jwk = {"kty": "OKP", "crv": "Ed25519", "x": encoded(public.public_bytes_raw())}
    Path("jwks.json").write_text(json.dumps({"keys": [jwk]}))
    config = {"bound_issuer": ISSUER, "jwt_validation_pubkeys": [pem], "jwt_supported_algs": "EdDSA"}
    common = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault"}
    roles = {
        "any": {},
        "one": {"bound_subject": "a", "bound_claims": {"protected": True}},
        "glob": {"bound_claims": {"/git/ref": ["main", "v*"]}, "bound_claims_type": "glob"},
    }

    def accepts(server, mount, role, claims):
        body = {"role": role, "jwt": jwt(claims)}
        return send(connect(server.url, ""), "POST", f"auth/{mount}/login", body)[0] == 200

    with real_vault() as vault:
        vault.sys.enable_auth_method("jwt", path="ci/jobs")
        vault.sys.enable_auth_method("kubernetes")
        write(vault, "auth/ci/jobs/config", **config)
        for name, settings in roles.items():
            write(vault, f"auth/ci/jobs/role/{name}", **common, **settings)
        accounts = {"bound_service_account_names": "web,job-*", "bound_service_account_namespaces": "shop"}
        write(vault, "auth/kubernetes/role/web", **accounts)

        remedy = migrate(vault, client, "auth --dry-run", code=1)["auth/ci/jobs/role/any"].split("`")[1]
        admin(remedy.removeprefix("twinkeep ").replace("NAME", "ci") + " --jwks-file jwks.json")
        migrate(vault, client, "auth --jwt-issuer ci/jobs=ci --jwt-issuer kubernetes=ci")
        report = migrate(vault, client, "auth")
        assert len(paths(report, "UP_TO_DATE")) == 4
        noted = {name for name in roles if "compared as text" in report[f"auth/ci/jobs/role/{name}"]}
        assert noted == {"one", "glob"}
        valid = {"sub": "a", "protected": True, "git": {"ref": "v1"}}
        changes = [{"sub": "b"}, {"sub": None}, {"aud": "x"}, {"protected": False}, {"git": {"ref": "x"}}]
        for role in roles:
            assert accepts(client, "ci/jobs", role, valid)
            for change in changes:
                old, new = (accepts(server, "ci/jobs", role, valid | change) for server in [vault, client])
                assert old == new, (role, change, old)
        for account, expected in {"shop/job-1": True, "shop/db": False, "bank/web": False}.items():
            namespace, name = account.split("/")
            pod = {"sub": name, "kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": name}}}
            assert accepts(client, "kubernetes", "web", pod) == expected, account

        vault.sys.create_or_update_policy("reader", READER)
        write(vault, "auth/ci/jobs/role/any", **common, token_policies="reader")
        migrate(vault, client, "auth --copy-missing")
        admin(f"access login-role delete ci/jobs/any --instance {client.name}")
        assert "deleted in Twinkeep" in migrate(vault, client, "auth", code=1)["auth/ci/jobs/role/any"]
        assert not accepts(client, "ci/jobs", "any", valid)
        migrate(vault, client, "auth --copy-missing")

        assert "no audience" in report["auth/kubernetes/role/web"]
        write(vault, "auth/ci/jobs/role/teams", **common, groups_claim="teams")
        assert accepts(vault, "ci/jobs", "teams", valid | {"teams": []})
        assert "empty list" in migrate(vault, client, "auth --dry-run", code=1)["auth/ci/jobs/role/teams"]
        vault.delete("auth/ci/jobs/role/teams")

        write(vault, "auth/ci/jobs/role/star", **common, bound_subject="a*")
        write(vault, "auth/ci/jobs/config", **config | {"jwt_supported_algs": "RS256"})
        for _ in range(2):
            report = migrate(vault, client, "auth --accept-losses", code=1)
            assert paths(report, "NEEDS_CHANGE") == {"auth/ci/jobs/role/star"}
            assert "config has changed" in report["auth/ci/jobs/role/any"]
        migrate(vault, client, "auth --exclude auth/ci/jobs/role/star --issuers-updated")


def check_another_kv_version_does_not_remove_access(_):
    client, flags = tenant(), "auth --accept-losses"
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        vault.sys.enable_secrets_engine("kv", path="old")
        vault.sys.create_or_update_policy("reader", 'path "old/db" { capabilities = ["read"] }')
        write(vault, "old/db", a="b")
        write(vault, SHOP, token_policies="reader")
        write(vault, f"{SHOP}/role-id", role_id="old-id")
        migrate(vault, client, "--accept-losses")
        app = log_in(client, "shop", "old-id", client.name)[0]

        write(vault, "sys/mounts/old/tune", options={"version": "2"})
        for arguments in [f"{flags} --dry-run", flags]:
            refusal = migrate(vault, client, arguments, code=1)[SHOP]
            assert "old is KV version 2 in Vault and KV version 1 in Twinkeep" in refusal
            assert send(app, "GET", "old/db")[0] == 200
        admin(refusal.split("`")[1].removeprefix("twinkeep "))
        assert SHOP in paths(migrate(vault, client, flags), "COPIED")
    admin(f"access login-role delete approle/shop --instance {client.name}")
