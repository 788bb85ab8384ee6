"""The first ten minutes on a cluster from `twinkeep cluster bootstrap`, by the console's own advice.

python tests/python/console/first_use.py PATH_TO_TWINKEEP

The addresses are fixed, so run it in a private network.
"""

import base64
import contextlib
import getpass
import shutil
import sys
import tempfile
import time
from pathlib import Path

import roles
from application import SHELL, connect, example, run
from new_cluster import NewCluster
from playwright.sync_api import expect, sync_playwright
from rig import User

# Local clients call from 127.0.0.1, which is outside the node's subnet.
CLUSTER_FILE = """
backup = "none"
unseal.plain-shares = true
operators = {{ ann = "{ann}", bob = "{bob}" }}
zones.a.cidr = "127.0.1.0/24"
nodes.a1 = {{ zone = "a", address = "127.0.1.11" }}
[data-config]
audit.reserve-mib = 8
outbound.directories = ["{folder}/bucket"]
[hosts]
shell = ["sh"]
user = "{user}"
config-dir = "{folder}/a1"
data-dir = "{folder}/a1/data"
start = "cd {folder}; [ -e pid ] || {{ twinkeepd run --config a1/twinkeepd.toml >log 2>&1 & echo $! >pid; }}"
stop = "cd {folder}; {stop}"
logs = "tail {folder}/log"
"""
STOP = "[ ! -e pid ] || { kill -9 $(cat pid); rm pid; }"


def bootstrap(cluster):
    keys = {name: cluster.shell(f"twinkeep operator key --out {name}.age").strip() for name in ("ann", "bob")}
    text = CLUSTER_FILE.format(folder=cluster.folder, user=getpass.getuser(), stop=STOP, **keys)
    (cluster.folder / "prod.toml").write_text(text)
    cluster.stack.callback(cluster.run, STOP)
    cluster.shell("mkdir bucket; twinkeep cluster bootstrap prod.toml")
    cluster.env["TWINKEEP_CONFIG"] = str(cluster.folder / "prod/admin/admin.toml")
    cluster.start("console", "env", "twinkeep", "console")
    cluster.until("twinkeep console link")


def go(user, section):
    user.follow(section, user.page.get_by_role("navigation", name="Sections"))


def checklist_leads_to_a_backup_and_a_first_call(cluster, user):
    steps = user.card("Get started")
    user.sees("Node a1")
    assert user.main.inner_text().count("The cluster has one node") == 1
    user.inspect("checklist")
    user.follow("Set up backups", steps)
    user.submit("Grant me OPERATOR on the whole cluster")
    user.submit("Schedule backups", {"Bucket URL": f"file://{cluster.folder}/bucket"})
    user.sees("Up to date")
    assert list(cluster.folder.glob("bucket/snapshots/*/" + user.fact("Newest object").inner_text()))

    go(user, "Overview")
    user.sees("1. Done", steps)
    user.follow("Create instance", steps)
    user.submit("Create instance", {"Name": "shop", "AWS region": "eu-west-1"})
    user.sees("eu-west-1")
    go(user, "Overview")
    user.follow("Connect an application", steps)
    user.follow("Get access")
    user.submit("Grant me KEY_ADMIN on shop")
    connect(cluster, user, {"Alias": "orders", "Caller": "billing"}, "billing.token")
    user.follow("Get access")
    user.submit("Grant me AUDITOR on shop")
    (cluster.folder / "hello.enc").write_bytes(base64.b64decode(run(cluster, *SHELL, example(user, "CLI"))))
    user.sees("billing is connected")
    user.sees("127.0.0.1:", user.fact("Source address"))
    assert cluster.shell("twinkeep --token-file app/billing.token decrypt <hello.enc") == "hello\n"
    go(user, "Overview")
    expect(steps).to_have_count(0)


def refused_call_shows_its_cause_and_fix(cluster, user):
    go(user, "Instances")
    user.follow("shop")
    user.follow("Enable in a VPC")
    user.submit("Enable instance", {"Confirm": "shop"})
    user.follow("Connect an application")
    connect(cluster, user, {"Key": "alias/orders", "Caller": "ingest", "Encrypt only": True}, "ingest.token")
    script = example(user, "CLI")
    assert "NETWORK_DENIED" in run(cluster, *SHELL, script, check=False)
    user.sees("came from 127.0.0.1, but this instance accepts calls only from 127.0.1.0/24")
    user.inspect("first-call-refused")
    user.follow("Allow 127.0.0.1")
    user.submit("Save VPC")
    user.sees("Run the example again")
    assert cluster.run("twinkeep --token-file app/ingest.token decrypt <hello.enc").returncode
    user.sees("not allowed to make this call")
    run(cluster, *SHELL, script)
    user.sees("ingest is connected")


def admin_creates_a_secret_and_finds_everything(cluster, user):
    go(user, "Secrets")
    user.follow("Create secret")
    user.submit("Grant me secret-admin on shop")
    user.submit("Create secret", {"Name": "db/password", "Value": "text"})
    for text, card in ("sho", "Instances"), ("ORD", "Keys"), ("db/", "Secrets"), ("bill", "Callers"):
        user.page.get_by_role("searchbox").fill(text)
        with user.page.expect_navigation():
            user.page.keyboard.press("Enter")
        expect(user.main.locator("h2")).to_have_text([card])
    user.follow("Help", user.page)
    user.follow("First steps")
    user.sees("checklist")


def phone_shows_the_first_row_without_scrolling(cluster, user):
    user.page.set_viewport_size({"width": 360, "height": 740})
    for section, text in [
        ("Instances", "Serving"),
        ("Keys", "Enabled"),
        ("Audit", "OK"),
        ("Access", "admin"),
        ("Overview", "Overview"),
    ]:
        user.press("Menu", user.page)
        user.inspect("phone-menu")
        go(user, section)
        user.inspect(f"phone-{section}")
        expect(user.main.get_by_text(text, exact=True).filter(visible=True).first).to_be_in_viewport()
    user.open("keys")
    expect(user.field("State")).to_have_count(0)
    user.press("More filters")
    user.send("Search", {"State": "Disabled"})
    expect(user.field("State")).to_have_count(1)
    user.page.set_viewport_size({"width": 1440, "height": 900})


# Each step uses what earlier ones created.
STEPS = [
    checklist_leads_to_a_backup_and_a_first_call,
    refused_call_shows_its_cause_and_fix,
    admin_creates_a_secret_and_finds_everything,
    phone_shows_the_first_row_without_scrolling,
    roles.no_role_meets_a_dead_end,
    roles.shown_commands_give_the_access,
    roles.share_holder_lands_on_the_unseal_form,
]


def main(program):
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="twinkeep-console-")))
        cluster = NewCluster(program, folder, stack)
        chromium = stack.enter_context(sync_playwright()).chromium
        bootstrap(cluster)
        user = User(chromium.launch(executable_path=shutil.which("chromium")))
        user.sign_in(cluster.link())
        for step in STEPS:
            began = time.monotonic()
            step(cluster, user)
            assert not user.errors, user.errors
            print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s)", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
