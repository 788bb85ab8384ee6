"""Logins, tokens and secret ids, through hvac."""

import contextlib
import json
from pathlib import Path

from harness import CA, admin, background, cli, connect, eventually, fails, free_address, has, send, sign_in
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest
from issuer import SUBJECT, Issuer


def put_role(client, mount, name, **settings):
    """Creates a role whose caller may read the secrets in the folder of its name, and writes NAME/db."""
    caller = f"{client.name}.{name}"
    policy = f"--template secret-reader --resource secret/{name}/*"
    admin(f"access put-policy --caller {caller} --instance {client.name} {policy}")
    client.secrets.kv.v2.create_or_update_secret(f"{name}/db", {"password": "one"})
    role = {"name": {"instanceId": client.name, "mount": mount, "name": name}, "caller": caller} | settings
    headers = {"Authorization": f"Bearer {client.token}"}
    response = client.session.post(f"{client.url}/v1/PutLoginRole", json={"role": role}, headers=headers)
    assert response.ok, response.text


def app_role(client, name, **settings):
    """Returns the role id and a secret id of a new AppRole."""
    put_role(client, "approle", name, appRole={}, **settings)
    approle = client.auth.approle
    return approle.read_role_id(name)["data"]["role_id"], approle.generate_secret_id(name)["data"][
        "secret_id"
    ]


def jwt_role(client, mount, name, subject=SUBJECT, **settings):
    put_role(
        client,
        mount,
        name,
        jwt={"issuer": client.name, "claims": [{"name": "sub", "patterns": [subject]}]},
        **settings,
    )


def status(app, name):
    return send(app, "GET", f"secret/data/{name}/db")[0]


@contextlib.contextmanager
def proxy():
    """Yields the URL of a `twinkeep agent` in zone a."""
    nodes, address = json.loads(cli("dev status"))["nodes"], free_address()
    endpoints = ", ".join(
        '{{ zone = "{zone}", address = "{client_address}" }}'.format(**node)
        for node in nodes
        if node["https_url"]
    )
    Path("proxy.toml").write_text(
        f'[cluster]\nendpoints = [{endpoints}]\nzone = "a"\nroot = "{CA}"\n[proxy]\nlisten = "{address}"\n'
    )
    with background("twinkeep agent proxy.toml"):
        eventually(connect(f"http://{address}", "").sys.read_seal_status)
        yield f"http://{address}"


def check_token_is_renewed_and_revoked_with_its_children(client):
    ids, app = (
        app_role(client, "web", ttlS=600, maxTtlS=3000, policyNames=["a", "b"]),
        connect(client.url, "expired"),
    )
    token = app.auth.token
    assert "invalid role or secret ID" in fails(InvalidRequest, app.auth.approle.login, ids[0], "wrong")
    has(
        app.auth.approle.login(*ids)["auth"],
        lease_duration=600,
        renewable=True,
        policies=["a", "b", "default"],
    )
    assert (status(app, "web"), status(app, "other")) == (200, 403)
    assert 2000 < token.renew_self("24h")["auth"]["lease_duration"] <= 3000
    assert has(token.lookup_self()["data"], creation_ttl=600, path="auth/approle/login")["ttl"] > 2000

    for name, value in {
        "policies": ["a"],
        "num_uses": 1,
        "no_parent": True,
        "period": "1h",
        "id": "x",
        "type": "batch",
    }.items():
        assert fails(InvalidRequest, token.create, **{name: value}).startswith(name)
    fails(InvalidRequest, client.auth.token.create, policies=["default"])
    assert "capped" in token.create(ttl="24h", policies=["b", "a"])["warnings"][0]
    created = has(
        token.create(ttl="5m", renewable=False)["auth"], lease_duration=300, renewable=False, orphan=False
    )
    child = connect(client.url, created["client_token"])
    assert child.auth.token.renew_self("1h")["auth"]["lease_duration"] <= 300
    assert status(child, "web") == 200
    token.revoke_self()
    assert (status(app, "web"), status(child, "web")) == (403, 403)

    stored = sign_in("leaver").auth.token
    renewal = stored.renew_self()
    assert not renewal["auth"]["renewable"] and "not extended" in renewal["warnings"][0]
    stored.revoke_self()
    fails(Forbidden, stored.lookup_self)


def check_secret_ids_through_the_agent(client):
    role_id, first = app_role(client, "job", ttlS=600, periodic=True)
    with proxy() as url:
        approle, app, custom = (
            connect(url, client.token).auth.approle,
            connect(url, ""),
            "chosen-by-the-operator",
        )
        has(approle.read_role("job")["data"], token_period=600, bind_secret_id=True)
        assert "job" in approle.list_roles()["data"]["keys"]
        fails(InvalidPath, approle.destroy_secret_id, "none", first)
        approle.destroy_secret_id("job", first)
        assert approle.read_secret_id("job", first).status_code == 204

        body = {"secret_id": custom, "num_uses": 2, "ttl": "1h", "metadata": '{"host": "a"}'}
        accessor = client.write_data("auth/approle/role/job/custom-secret-id", data=body)["data"][
            "secret_id_accessor"
        ]
        has(approle.list_secret_id_accessors("job")["data"], keys=[accessor])
        # A hedged attempt must not spend a use.
        proof, hedged = {"role_id": role_id, "secret_id": custom}, {"X-Twinkeep-Read-Only": "1"}
        assert (
            client.session.post(f"{client.url}/v1/auth/approle/login", json=proof, headers=hedged).status_code
            == 428
        )
        app.auth.approle.login(**proof)
        has(
            approle.read_secret_id("job", custom)["data"],
            secret_id_num_uses=1,
            secret_id_ttl=3600,
            metadata={"host": "a"},
        )
        app.auth.approle.login(**proof)
        fails(InvalidRequest, app.auth.approle.login, **proof)
        fails(InvalidPath, approle.read_secret_id_accessor, "job", accessor)

        assert app.auth.token.renew_self("24h")["auth"]["lease_duration"] <= 600
        fails(Forbidden, app.auth.approle.generate_secret_id, "job")
        assert status(app, "job") == 200
        approle.destroy_secret_id_accessor("job", accessor)
        assert status(app, "job") == 403
        distant = approle.generate_secret_id("job", cidr_list=["10.0.0.0/8"])["data"]["secret_id"]
        assert "CIDR" in fails(InvalidRequest, app.auth.approle.login, role_id, distant)


def check_role_decides_a_jwt_login_unless_the_mount_has_none(client):
    jwt, app = Issuer(client.name).jwt(), connect(client.url, "", namespace=client.name)
    jwt_role(client, "k8s/eu", "pod")
    jwt_role(client, "k8s/eu", "bank", subject="system:serviceaccount:bank:*")
    fails(Forbidden, app.auth.kubernetes.login, "none", jwt, mount_point="k8s/eu")
    admin(f"access grant {client.name}.shop.web --role KEY_USER --instance {client.name}")
    has(app.auth.kubernetes.login("pod", jwt, mount_point="k8s/eu"), warnings=None)
    assert (status(app, "pod"), status(app, "bank")) == (200, 403)
    for role in ["bank", "none"]:
        fails(Forbidden, app.auth.kubernetes.login, role, jwt, mount_point="k8s/eu")
    has(client.auth.jwt.read_role("pod", path="k8s/eu")["data"], bound_claims={"sub": [SUBJECT]})

    assert "role was not used" in app.auth.jwt.jwt_login("pod", jwt)["warnings"][0]
    has(app.auth.token.lookup_self()["data"], display_name=f"{client.name}.shop.web")
    app.auth.token.revoke_self()
    assert not app.is_authenticated()
    fails(InvalidRequest, connect(client.url, jwt).auth.token.revoke_self)


def check_other_logins_name_the_alternative(client):
    for path in ["cert/login", "userpass/login/ann", "corp/ldap/login/ann", "oidc/oidc/auth_url"]:
        code, reply = send(connect(client.url, ""), "PUT", f"auth/{path}", {"password": "canary"})
        assert code == 400 and "AppRole" in reply["errors"][0] and "canary" not in str(reply), reply
