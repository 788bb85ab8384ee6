"""Follow the output of `make run`, without its build: make_run.py PATH_TO_TWINKEEP.

Run it in a private network.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
ALIBABA_PYTHON = Path(sys.prefix).with_name("alibaba") / "bin/python"
CONNECT = """
import os, sys
from alibabacloud_kms20160120.client import Client
from alibabacloud_kms20160120.models import ConnectKmsInstanceRequest
from alibabacloud_tea_openapi.models import Config
get = lambda name: os.environ[f"KMS_{name}"]
config = Config(endpoint=get("ENDPOINT"), ca=get("CA_FILE"), access_key_id=get("ACCESS_KEY_ID"))
config.access_key_secret = get("ACCESS_KEY_SECRET")
place = dict(kmprovider="Aliyun", vpc_id="vpc-dev", v_switch_ids="vsw-a,vsw-b", zone_ids="a,b")
try:
    Client(config).connect_kms_instance(ConnectKmsInstanceRequest(kms_instance_id=sys.argv[1], **place))
except Exception as error:
    print(error)
"""
CARGO = """#!/bin/sh
[ "$1" = build ] || { seq 300; exit; }
for crate in $(seq 300); do echo "   Compiling crate-$crate v1.0.0"; done
printf 'error: broken\\n\\n  --> src/lib.rs' >&2
exit 101
"""


class Checkout:
    """A directory whose name needs quoting, and a shell that is set up for another cluster."""

    def __init__(self, folder):
        self.folder = Path(folder) / "ann's checkout"
        self.folder.mkdir()
        self.env = {"PATH": "/usr/bin:/bin", "HOME": folder, "TWINKEEP_CONFIG": "/nonexistent.toml"}
        self.env |= {"ALIBABA_CLOUD_ECS_METADATA_DISABLED": "true", "CONNECT": CONNECT}

    def run(self, *command):
        ran = subprocess.run(command, cwd=self.folder, env=self.env, capture_output=True, text=True)
        assert ran.returncode == 0, f"{command}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def make(self, target):
        programs = Path(sys.argv[1]).resolve().parent
        return self.run("make", "-f", REPOSITORY / "Makefile", "-o", "programs", target, f"DEV={programs}")

    def shell(self, script):
        return self.run("sh", "-ec", f". .dev/env\n{script}")


def closing_lines_work_when_pasted(checkout):
    printed = checkout.make("run")
    print(printed)
    link, *commands = re.findall(r"^  (\S.*)", printed, re.MULTILINE)
    assert len(printed.splitlines()) < 25 and len(commands) == 5 and "BACKEND=hsm" in printed
    assert "hello" in checkout.run("sh", "-ec", "\n".join(commands)).splitlines()
    assert urllib.request.urlopen(link).status == 200
    assert "/sign-in#" in checkout.make("console")


def main_is_enabled_on_named_nodes(checkout):
    described = checkout.shell("twinkeep instance describe main --output json")
    assert all(name in described for name in ("vpc-dev", "vsw-a", "vsw-b")), described
    status = json.loads(checkout.shell("twinkeep cluster status --output json"))
    names = {node["name"] for zone in status["zones"] for node in zone["nodes"]}
    assert names == {"a1", "a2", "b1", "b2", "w"}, names


def admins_access_key_enables_an_instance(checkout):
    def connect(kind):
        return checkout.shell(f"""
            twinkeep --as admin instance create {kind} --type {kind.upper()} --no-enable >&2
            . .dev/alibaba/env; . .dev/alibaba/admin-env; {ALIBABA_PYTHON} -c "$CONNECT" {kind}""")

    assert (refusal := connect("software")) == "", refusal
    assert "vsw-b" in checkout.shell("twinkeep instance describe software")
    assert "enable the instance in the console" in (refusal := connect("hardware")), refusal


def second_run_keeps_the_users_changes(checkout):
    checkout.shell("""
        twinkeep --as admin network vswitch create spare --vpc vpc-dev --zone b --cidr 127.0.9.0/24
        twinkeep --as admin instance enable main --vpc vpc-dev --vswitch vsw-a --vswitch spare --move""")
    assert "is enabled" not in checkout.make("run")
    assert "spare" in checkout.shell("twinkeep instance describe main")


def build_shows_its_errors_and_not_each_crate(checkout):
    cargo = checkout.folder / "cargo"
    cargo.write_text(CARGO)
    cargo.chmod(0o755)
    env = checkout.env | {"PATH": f"{checkout.folder}{os.pathsep}{checkout.env['PATH']}"}
    ran = subprocess.run([REPOSITORY / "scripts/build-programs"], env=env, capture_output=True, text=True)
    estimate, *rest = ran.stdout.splitlines()
    assert "CPU minutes" in estimate and rest == ["error: broken", "", "  --> src/lib.rs"], ran.stdout
    assert ran.returncode == 101


with tempfile.TemporaryDirectory(prefix="twinkeep-run-") as temporary:
    checkout = Checkout(temporary)
    build_shows_its_errors_and_not_each_crate(checkout)
    try:
        closing_lines_work_when_pasted(checkout)
        main_is_enabled_on_named_nodes(checkout)
        admins_access_key_enables_an_instance(checkout)
        second_run_keeps_the_users_changes(checkout)
    finally:
        checkout.make("down")
