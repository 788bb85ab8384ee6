"""`migrate vault` with the settings that only OpenBao has. A proxy adds them to Vault's responses."""

import contextlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import hvac
from harness import connect, real_vault, send
from migration import migrate, write
from policies import log_in
from roles import make_cluster_admin

ROLES, POLICIES = "auth/approle/role", "sys/policies/acl"
EXPIRES = {"expiration": "2099-01-01T00:00:00Z"}


def rule(path: str, *capabilities: str) -> str:
    return f"path {json.dumps(path)} {{ capabilities = {json.dumps(capabilities)} }}\n"


@contextlib.contextmanager
def as_openbao(vault: hvac.Client, fields: dict[str, dict[str, object]]) -> Iterator[hvac.Client]:
    """Yields a client whose responses have more fields, by path."""

    class Proxy(BaseHTTPRequestHandler):
        def relay(self) -> None:
            path, body = (
                self.path.removeprefix("/v1/"),
                self.rfile.read(int(self.headers["content-length"] or 0)),
            )
            status, reply = send(vault, self.command, path, json.loads(body or "null"))
            if path in fields:
                reply["data"] |= fields[path]
            text = json.dumps(reply).encode()
            self.send_response(status)
            self.send_header("content-length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        def log_message(self, *_: object) -> None:
            pass

        do_GET = do_LIST = do_POST = do_PUT = relay

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield connect(f"http://127.0.0.1:{server.server_port}", vault.token)
        finally:
            server.shutdown()


def reads(vault: hvac.Client, client: hvac.Client, role: str, *names: str) -> list[int]:
    app, _ = log_in(client, role, vault.read(f"{ROLES}/{role}/role-id")["data"]["role_id"], client.name)
    return [send(app, "GET", f"secret/data/{name}")[0] for name in names]


def check_temporary_policy_gives_nothing_and_still_restricts(client: hvac.Client) -> None:
    make_cluster_admin(client)
    names = ["app/db", "app/frozen", "prod/db"]
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        for name in names:
            write(vault, f"secret/data/{name}", data={"a": "b"})
        vault.sys.create_or_update_policy("app", rule("secret/data/app/*", "read"))
        incident = rule("secret/data/*", "read") + rule("secret/data/app/frozen", "deny")
        vault.sys.create_or_update_policy("incident", incident)
        write(vault, f"{ROLES}/app", token_policies="app,incident")
        with as_openbao(vault, {f"{POLICIES}/incident": EXPIRES}) as openbao:
            report = migrate(openbao, client, code=1)
        assert report[f"{ROLES}/app"].startswith("PARTIAL") and "expires at 2099" in report[f"{ROLES}/app"]
        assert report[f"{POLICIES}/incident"].startswith("OTHER_ENGINE")
        assert reads(vault, client, "app", *names) == [200, 403, 403]


def check_scan_is_a_loss_of_its_path_only(client: hvac.Client) -> None:
    make_cluster_admin(client)
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        write(vault, "secret/data/scanned", data={"a": "b"})
        vault.sys.create_or_update_policy("walk", rule("secret/*", "read"))
        write(vault, f"{ROLES}/walk", token_policies="walk")
        with as_openbao(vault, {f"{POLICIES}/walk": {"policy": rule("secret/*", "read", "scan")}}) as openbao:
            report = migrate(openbao, client, f"secret/scanned {ROLES}/walk", code=1)
        assert report[f"{ROLES}/walk"].startswith("PARTIAL") and "scan" in report[f"{ROLES}/walk"]
        assert reads(vault, client, "walk", "scanned") == [200]


def check_role_with_a_restriction_that_is_not_enforced_is_not_copied(client: hvac.Client) -> None:
    make_cluster_admin(client)
    fields: dict[str, dict[str, object]] = {
        f"{ROLES}/claims": {"token_policies_template_claims": True, "token_policies": ["team-{{.team}}"]},
        f"{ROLES}/bound": {"token_strictly_bind_ip": True},
    }
    with real_vault() as vault:
        vault.sys.enable_auth_method("approle")
        for path in fields:
            write(vault, path, token_ttl=60)
        with as_openbao(vault, fields) as openbao:
            report = migrate(openbao, client, f"--accept-losses {' '.join(fields)}", code=1)
        assert all(report[path].startswith("NEEDS_CHANGE") for path in fields), report
