"""400 days in which no operator intervenes. No application's call is retried by this test."""

import json
import shutil
import subprocess
import sys
import urllib.request
from datetime import datetime
from pathlib import Path

import kmip_client
from host import ADDRESS, CLI, CLUSTER, DAY, MODULE, SERVICE_USER, SETUP, Host, new_host
from issuer import URL, Issuer
from polling import eventually

HERE = Path(__file__).resolve().parent
PACKAGE = HERE.parents[2] / "clients/python"
CONSOLE = "http://127.0.0.1:8250"
AGENT = f"""{CLUSTER}
certificate = "files/files.pem"
private-key = "files/files.key"

[login]
storage = {{ role-id = "storage", secret-id-file = "storage.secret-id" }}
web = {{ role-id = "web", secret-id-file = "web.secret-id" }}

[[sink]]
login = "web"
path = "web.token"

[proxy]
socket = "agent.sock"

[secrets]
interval = "1s"
file = [{{ secret = "python", path = "python.secret" }}]

[kmip]
listen = "127.0.0.1:5696"
tls-certificate = "kmip-server.pem"
tls-key = "kmip-server.key"

[[kmip.client]]
name = "storage"
certificates = ["kmip-client.pem"]
login = "storage"
instance = "main"
folder = "kmip/storage"
"""
PKCS11 = """
socket = "agent.sock"
instance = [{ name = "main", keys = ["web"], token-file = "web.token" }]
"""


def prepare(host: Host) -> None:
    for name in "issuer", "agent/kmip-server", "agent/kmip-client":
        host.certificate(name, 3650)
    host.run("""
        twinkeep key set-rotation first --interval 30d
        twinkeep key create --spec EC_P256 --alias web
        twinkeep crypto public-key web >agent/web.pem
        for caller in python pod; do echo new | twinkeep secret create $caller; done
        for caller in python pod rust web; do
            twinkeep access grant $caller --role KEY_USER --instance main
        done
        for caller in python pod storage files; do
            twinkeep access put-policy --caller $caller --instance main --template secret-admin
        done
        for caller in python rust web storage; do
            twinkeep access login-role put approle/$caller --caller $caller --role-id $caller
            twinkeep access secret-id create approle/$caller -o agent/$caller.secret-id
        done
        twinkeep access issue-certificate files --out agent/files
    """)
    shutil.copytree(PACKAGE / "src/twinkeep", "twinkeep")
    subprocess.run([sys.executable, "-B", PACKAGE / "codegen/generate.py", "twinkeep"], check=True)
    shutil.copy(HERE / "application.py", ".")
    host.write("agent/pkcs11.toml", PKCS11)


class Applications:
    def __init__(self, host: Host) -> None:
        self.host = host
        host.start_agent(AGENT)
        python = f"'{sys.executable}' application.py {ADDRESS}:7100"
        commands = {
            "python": f"{python} python role_id=python secret_id_file=agent/python.secret-id",
            "pod": f"{python} pod role=pod jwt_file=pod.jwt",
            "rust": f"'{CLI.parent}/examples/login' {ADDRESS}:7100 agent/root.pem rust agent/rust.secret-id",
        }
        self.processes = {name: host.start(name, command) for name, command in commands.items()}
        self.kmip_id = kmip_client.create()
        self.kmip_key = kmip_client.get(self.kmip_id)

    def work(self, text: str) -> None:
        for process in self.processes.values():
            print(text, file=process.stdin, flush=True)
        for name, process in self.processes.items():
            assert process.stdout.readline() == f"{text}\n", f"{name} failed on {text}"
        assert kmip_client.get(self.kmip_id) == self.kmip_key
        eventually(lambda: Path("agent/python.secret").read_text() == text, errors=FileNotFoundError)
        # A step skips the hours in which the agent would have replaced the token.
        self.host.until("twinkeep --token-file agent/web.token whoami")
        sign = f"""
            cd agent
            echo {text} | openssl sha256 -binary >digest
            TWINKEEP_PKCS11_CONFIG=pkcs11.toml pkcs11-tool --module $HOME/bin/{MODULE.name} \
                --sign --label web --mechanism ECDSA --signature-format openssl -i digest -o signature
            openssl pkeyutl -verify -pubin -inkey web.pem -in digest -sigfile signature
        """
        self.host.run(sign, **SERVICE_USER)


def check_console(host: Host) -> None:
    link = json.loads(host.run(f"{SETUP} --console --output json"))["console_url"]
    try:
        browser = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
        )
        url, _, code = link.partition("#")
        form = urllib.request.Request(url, f"credential={code}".encode(), {"Origin": CONSOLE})
        with browser.open(form) as home:
            keys = home.url.partition("/admin/")[0] + "/admin/keys"
        with browser.open(keys) as page:
            text = page.read().decode()
        assert "alias/first" in text, text
    finally:
        host.run("twinkeep console stop")


def restore(host: Host) -> None:
    """Loses the data directory, and restores it with the recovery files of day 0."""
    bucket = "--bucket file://$HOME/kms/backup"
    now = host.now()

    def is_backed_up() -> bool:
        schedule = json.loads(host.run("twinkeep backup schedule show --output json"))["schedule"]
        return datetime.fromisoformat(schedule["log"]["complete_until"]).timestamp() > now

    eventually(is_backed_up)
    host.run(f"twinkeep backup verify {bucket} --public-key off-host/audit.pem --all")
    host.stop_node()
    host.run(f"""
        rm -r kms/data
        cd off-host/recovery
        twinkeep backup restore {bucket} --config $HOME/kms/twinkeepd.toml \
            --bundle recovery-bundle --identity operator-1.age --identity operator-2.age
    """)
    host.start("restored", "twinkeepd run --config kms/twinkeepd.toml")
    for share in 1, 2:
        file = f"off-host/recovery/shares/share-{share}.txt"
        host.until(f"twinkeep unseal --socket kms/data/admin.sock --from {file}")
    host.run(f"{SETUP} --backup $HOME/kms/backup")


def main() -> None:
    with new_host() as host:
        prepare(host)
        issuer = Issuer("issuer.pem", "issuer.key")
        host.run(f"""
            twinkeep access put-jwt-issuer k8s --issuer {URL} --ca-file issuer.pem --audience twinkeep \
                --logins-only
            twinkeep access login-role put jwt/pod --caller pod --issuer k8s --claim sub=pod
        """)
        host.write("pod.jwt", issuer.jwt(host.now(), host.now() + DAY))
        applications = Applications(host)
        applications.work("day 0")
        for day in [*range(7, 400, 7), 400]:
            issuer.change_key()
            host.write("pod.jwt", issuer.jwt(host.now(), host.now() + 8 * DAY))
            host.move_clock(day * DAY)
            applications.work(f"day {day}")
            host.until_healthy()

        assert not Path("kms/twinkeep-renew.log").read_text()
        assert len(list(Path("kms/backup/snapshots").glob("*/*.snapshot"))) <= 31, "retention deletes nothing"
        check_console(host)
        restore(host)
        assert host.run("twinkeep secret get python").strip() == "day 400"
        applications.work("after the restore")


main()
