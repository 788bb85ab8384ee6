"""Applications move from a real Vault. Only their address, CA and secret id change."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import b64, cli, connect, env_of, has, real_vault, run, send
from issuer import AUDIENCE, Issuer, token_review
from logins import proxy
from migration import write

TTL_S, DATA, PLAINTEXT = 30, {"password": "hunter2"}, b64(b"order 7")
POLICY = """
path "transit/+/orders"      { capabilities = ["update"] }
path "transit/keys/*"        { capabilities = ["deny"] }
path "kv/shop/*"             { capabilities = ["read"] }
path "secret/data/shop/*"    { capabilities = ["read"] }
path "secret/data/shop/root" { capabilities = ["deny"] }
"""


def set_up(vault, kubernetes):
    vault.sys.enable_secrets_engine("kv")
    vault.sys.create_or_update_policy("shop", POLICY)
    write(vault, "transit/keys/orders", exportable=True)
    for path in ["shop/db", "shop/root", "bank"]:
        write(vault, f"kv/{path}", **DATA)
        write(vault, f"secret/data/{path}", data=DATA)
    vault.sys.enable_auth_method("approle")
    write(vault, "auth/approle/role/shop", token_policies="shop", token_period=TTL_S)
    vault.sys.enable_auth_method("kubernetes", path="k8s/prod")
    write(
        vault,
        "auth/k8s/prod/config",
        kubernetes_host=kubernetes,
        kubernetes_ca_cert=Path(vault.session.verify).read_text(),
        disable_local_ca_jwt=True,
    )
    write(
        vault,
        "auth/k8s/prod/role/web",
        bound_service_account_names="web",
        bound_service_account_namespaces="shop",
        audience=AUDIENCE,
        token_policies="shop",
        token_ttl=TTL_S,
    )


def application(client, mount, proof, ciphertext, seconds=0):
    """Signs in once, then works and renews its token. It retries nothing."""
    client.login(f"/v1/auth/{mount}/login", json=proof)
    end = time.monotonic() + seconds
    while True:
        has(client.auth.token.renew_self()["auth"], renewable=True, policies=["default", "shop"])
        has(client.read("kv/shop/db"), data=DATA)
        has(client.read("secret/data/shop/db")["data"], data=DATA)
        for one in [ciphertext, write(client, "transit/encrypt/orders", plaintext=PLAINTEXT)["ciphertext"]]:
            has(write(client, "transit/decrypt/orders", ciphertext=one), plaintext=PLAINTEXT)
        for path in ["kv/bank", "secret/data/shop/root", "transit/keys/orders"]:
            response = send(client, "GET", path)
            assert response[0] == 403, (path, response)
        if time.monotonic() > end:
            return
        time.sleep(1)


def check_applications_outlast_three_token_lifetimes_and_a_zone(client):
    jwt = Issuer("prod").jwt()
    with real_vault(tls=True) as vault, token_review(jwt) as kubernetes:
        set_up(vault, kubernetes)
        ciphertext = write(vault, "transit/encrypt/orders", plaintext=PLAINTEXT)["ciphertext"]
        proofs = {
            "approle": vault.auth.approle.read_role_id("shop")["data"],
            "k8s/prod": {"role": "web", "jwt": jwt},
        }
        proofs["approle"]["secret_id"] = write(vault, "auth/approle/role/shop/secret-id")["secret_id"]
        for login in proofs.items():
            application(connect(vault.url, "", vault.session.verify), *login, ciphertext)
        cli(f"--as admin access grant {client.name} --role ADMIN --cluster-wide")
        command = f"migrate vault --instance {client.name} --jwt-issuer k8s/prod=prod"
        run(f"twinkeep --token-file {client.name}.token {command}", env_of(vault))
    proofs["approle"]["secret_id"] = write(client, "auth/approle/role/shop/secret-id")["secret_id"]

    with proxy() as agent, ThreadPoolExecutor(4) as pool:
        # The client's node is in zone b, and the agent prefers zone a.
        settings = [(url, login) for url in [client.url, agent] for login in proofs.items()]
        running = [
            pool.submit(application, connect(url, ""), *login, ciphertext, 3 * TTL_S)
            for url, login in settings
        ]
        time.sleep(TTL_S)
        cli("dev kill-zone a")
        for url, login in settings:
            application(connect(url, ""), *login, ciphertext)
        for one in running:
            one.result()
