"""`twinkeep migrate vault` accepts and refuses the same TLS settings as Vault's own CLI."""

import shutil
from pathlib import Path

from harness import certificate, env_of, real_vault, run, tls_listener
from migration import command


def check_tls_settings_work_as_in_vaults_cli(client):
    own, ca, expired = certificate(), certificate(), certificate()
    named, issued = certificate("DNS:vault.test"), certificate(issuer=ca)
    run(f"openssl x509 -in {expired}.pem -key {expired}.key -days -1 -out expired.pem")
    shutil.copy("expired.pem", f"{expired}.pem")
    Path("cas").mkdir()
    for file in [own, ca]:
        shutil.copy(f"{file}.pem", "cas")
    listeners = {file: tls_listener(file) for file in [own, named, issued, expired]}
    listeners["mutual"] = tls_listener(
        own, tls_require_and_verify_client_cert=True, tls_client_ca_file=f"{ca}.pem"
    )
    with real_vault(listeners=listeners.values()) as vault:
        for listener, trusted, settings, refusal in [
            (own, own, {}, ""),
            (own, ca, {}, "--vault-cacert"),
            (own, None, {}, "--vault-cacert"),
            (own, None, {"CACERT_BYTES": Path(f"{own}.pem").read_text()}, ""),
            (issued, ca, {}, ""),
            (issued, issued, {}, ""),
            (issued, None, {"CAPATH": "cas"}, ""),
            (expired, expired, {}, "xpired"),
            (named, named, {}, "not valid for name"),
            (named, named, {"TLS_SERVER_NAME": "vault.test"}, ""),
            ("mutual", own, {}, "Vault is unavailable"),
            ("mutual", own, {"CLIENT_CERT": f"{issued}.pem", "CLIENT_KEY": f"{issued}.key"}, ""),
            ("mutual", own, {"CLIENT_CERT": f"{issued}.pem", "CLIENT_KEY": f"{ca}.key"}, "client-key"),
        ]:
            env = env_of(vault) | {f"VAULT_{name}": value for name, value in settings.items()}
            env["VAULT_ADDR"] = f"https://{listeners[listener]['address']}"
            env["VAULT_CACERT"] = f"{trusted}.pem" if trusted else ""
            code = 1 if refusal else 0
            run("vault status", env | {"VAULT_MAX_RETRIES": "0"}, code)
            error = run(command(client, "--dry-run"), env, code).stderr
            assert refusal in error, error
