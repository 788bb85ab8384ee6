"""Use the console on a cluster straight from `twinkeep init`, which has shares and only an admin.

python tests/python/console/new_cluster.py PATH_TO_TWINKEEP CARGO_DEPS_FOLDER [STEP ...]

The addresses are fixed, so run it in a private network.
"""

import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import application
import operations
import sso
from playwright.sync_api import sync_playwright
from rig import Cluster, User, eventually

# Each step uses what earlier ones created.
STEPS = [
    application.admin_gets_from_nothing_to_a_first_call,
    application.every_example_encrypts,
    application.existing_credentials_are_told_apart,
    sso.provider_is_trusted,
    sso.outdated_issuer_form_is_refused,
    sso.wrong_responses_are_refused,
    sso.session_ends_with_its_token,
    operations.backups_are_scheduled,
    operations.ceremony_is_followed,
    operations.secrets_leave_no_trace,
    operations.share_holders_sign_in_to_a_sealed_cluster,
]
# Local clients call from 127.0.0.1, which is in zone a's vSwitch.
ZONES = {"a": ("127.0.0", "data"), "b": ("127.0.2", "data"), "w": ("127.0.3", "witness")}
NODE = """
log.filter = "info,twinkeep=trace"
join.pass-file = "{folder}/{zone}.pass"
audit.reserve-mib = 8
[node]
data-dir = "{folder}/{zone}"
role = "{role}"
zone = "{zone}"
vpc = "main"
vswitch = "vsw-{zone}"
cidr = "{net}.0/24"
client-address = "{net}.11:7100"
peer-address = "{net}.11:7101"
"""
DATA_NODE = """
[api]
trusted-proxies = ["127.0.0.1/32"]
[https]
address = "{net}.11:7103"
[outbound]
allow = ["{provider}"]
directories = ["{folder}/bucket"]
"""


class NewCluster(Cluster):
    OPERATORS = ("ann", "bob", "cat")

    def __init__(self, program, folder, stack):
        super().__init__(program, folder)
        self.stack, self.running = stack, {}
        self.env["PATH"] = f"{Path(program).parent}:{self.env['PATH']}"
        del self.env["TWINKEEP_HOME"]

    def run(self, script):
        command = ["bash", "-ec", script]
        return subprocess.run(command, cwd=self.folder, env=self.env, capture_output=True, text=True)

    def shell(self, script, code=0):
        ran = self.run(script)
        assert ran.returncode == code, f"{script}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def until(self, script):
        eventually(lambda: self.run(script).returncode == 0)

    def start(self, name, *command):
        """Run a program until the end of the test, with its output in NAME.log."""
        with open(self.folder / f"{name}.log", "a") as log:
            env = {**self.env, "TWINKEEP_LOG": "trace"} if command[0] == "twinkeep" else self.env
            self.running[name] = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)
        self.stack.callback(self.stop, name)

    def stop(self, name):
        self.running[name].kill()
        self.running[name].wait()

    def start_node(self, zone):
        self.start(zone, "twinkeepd", "run", "--config", f"{zone}.toml")

    def initialize(self):
        (self.folder / "bucket").mkdir()
        for zone, (net, role) in ZONES.items():
            config = NODE + (DATA_NODE if role == "data" else "")
            config = config.format(folder=self.folder, zone=zone, net=net, role=role, provider=sso.ADDRESS)
            (self.folder / f"{zone}.toml").write_text(config)
        self.start_node("a")
        self.until("test -S a/admin.sock")
        keys = [f"--operator {name}=$(twinkeep operator key --out {name}.age)" for name in self.OPERATORS]
        self.shell(f"""
            twinkeep init --socket a/admin.sock --out init --shares 2/3 {" ".join(keys)}
            twinkeep context set new --endpoint a=127.0.0.11:7100 --endpoint b=127.0.2.11:7100 \
                --root init/endpoint-root.pem --certificate init/admin.pem --private-key init/admin.key
            twinkeep context use new""")
        self.until("twinkeep access grant admin --role OPERATOR --cluster-wide")
        self.until(f"twinkeep cluster promote {self.admit('b')} {self.admit('w')}")
        self.start("console", "twinkeep", "console")
        self.until("twinkeep console link")

    def admit(self, zone):
        admitted = self.shell(f"""
            twinkeepd identity --config {zone}.toml >csr
            twinkeep cluster order --csr csr --zone {zone} --role {ZONES[zone][1]} -o {zone}.order >&2
            for who in ann bob; do
                twinkeep operator approve --key $who.age --name $who {zone}.order
            done >approvals
            twinkeep cluster admit {zone}.order --approval approvals -o {zone}.pass --output json""")
        self.start_node(zone)
        self.until(f"test -e {zone}/identity.toml")
        return json.loads(admitted)["node_id"]


def main(program, libraries, *names, steps=STEPS):
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="twinkeep-console-")))
        cluster = NewCluster(program, folder, stack)
        cluster.libraries = Path(libraries)
        chromium = stack.enter_context(sync_playwright()).chromium
        try:
            cluster.initialize()
            user = User(chromium.launch(executable_path=shutil.which("chromium")))
            user.sign_in(cluster.link())
            for step in [{step.__name__: step for step in steps}[name] for name in names] or steps:
                began = time.monotonic()
                step(cluster, user)
                assert not user.errors, user.errors
                print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception:
            print(cluster.run("grep -E -m 5 '[^_]ERROR|^error|^twinkeep' *.log").stdout, file=sys.stderr)
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
