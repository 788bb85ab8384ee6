"""Loses a zone of a new testbed while unmodified clients call through the agent or HAProxy.

usage: zone_loss.py [agent] [haproxy]

Needs root, `twinkeep` in $PATH, and the image of scripts/testbed-image in $TWINKEEP_IMAGE. The clients are
this machine's, and run in the network of the testbed's `clients` container, which has no route out.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

import harness
from harness import TOOLS, eventually, request, shell

FAULTS = {
    "killed": "twinkeep testbed kill zone a",
    "silent": "for other in clients b w; do twinkeep testbed cut a $other; done",
}
FAULT_SECONDS = 12
NAME = "kms.internal"
ADMIN, APP = "twinkeep --config admin.toml", "twinkeep --config app.toml"


def nodes():
    """Returns the IP addresses of a1, a2, b1 and b2."""
    return re.findall(r'"([0-9.]+):', Path("admin.toml").read_text())


@contextmanager
def agent(token):
    with harness.agent(Path("admin.toml").read_text() + 'zone = "a"', harness.LISTENERS):
        yield harness.THROUGH_AGENT
        harness.check_agents_access_is_not_lent(token)
        for address in nodes()[:2]:
            assert harness.metric(f'twinkeep_client_is_ejected{{peer="{address}') == 1, "zone a was not lost"


@contextmanager
def haproxy(token):
    # The package is only unpacked, so its account and directory do not exist.
    Path("jail").mkdir(exist_ok=True)
    replacements = {
        "user haproxy": "uid 65534",
        "group haproxy": "gid 65534",
        "chroot /var/lib/haproxy": "chroot jail",
        "log /dev/log local0": "log stderr local0 emerg",
    }
    endpoint, ca = f"{NAME}:8443", "callers/endpoint-root.pem"
    variables = {"URL": f"https://{endpoint}", "KMS_ENDPOINT": endpoint, "KMS_CA_FILE": ca}
    bearer = {"Authorization": f"Bearer {token}"}

    def source():
        return request(variables["URL"], "/v1/GetCallerIdentity", {}, bearer)[1]["sourceAddress"]

    with harness.haproxy([nodes()[index] for index in (0, 2, 1, 3)], replacements):
        assert eventually(source) == "127.0.0.1", "nodes do not see the client's address"
        yield variables
        assert source() == "127.0.0.1"


def applied_writes(token):
    """Counts how often each label was written: as a key's description, or as a secret's versions."""

    def listed(call, member):
        page = {"nextPageToken": ""}
        while True:
            body, bearer = {"pageToken": page["nextPageToken"]}, {"Authorization": f"Bearer {token}"}
            page = request(f"https://{nodes()[0]}:7103", f"/v1/{call}", body, bearer)[1]
            yield from page[member]
            if not page["nextPageToken"]:
                return

    counts = Counter(key["description"] for key in listed("ListKeys", "keys") if key["description"])
    for secret in listed("ListSecrets", "secrets"):
        counts[secret["name"].split("/")[-1]] = int(secret["currentVersionId"].lstrip("v"))
    return counts


def restore_zone_a():
    shell("twinkeep testbed heal")
    for address in nodes():
        eventually(lambda address=address: request(f"https://{address}:7103", "/readyz")[0] == 200)
    # Ends zone a's probation after repeated faults. Zone b cannot be drained during it.
    eventually(lambda: shell(f"{APP} zone undrain a"))
    eventually(lambda: shell(f"{APP} zone drain b"))
    eventually(lambda: json.loads(shell(f"{APP} cluster status --output json"))["leader_node_id"] in (1, 2))
    eventually(lambda: shell(f"{APP} zone undrain b"))


def lose_zone(route, fault, application):
    with route(application["TOKEN"]) as variables, ExitStack() as stack:
        clients = {
            name: stack.enter_context(harness.sdk(name, application | variables)) for name in harness.SDKS
        }
        for child in clients.values():
            harness.wait_until_calling(child)
        time.sleep(2)
        shell(FAULTS[fault])
        time.sleep(FAULT_SECONDS)
        reports = {name: harness.finish(child) for name, child in clients.items()}
    restore_zone_a()
    applied = applied_writes(application["TOKEN"])
    for name, report in reports.items():
        print(
            f"{route.__name__}, {fault}, {name}: {len(report['failed'])} of {report['calls']} calls failed, "
            f"slowest {report['slowest']:.3f} s; {len(report['written'])} writes, "
            f"{len(report['failed_writes'])} failed",
            flush=True,
        )
    assert set(applied.values()) == {1}, applied.most_common(3)
    for name, report in reports.items():
        assert all(label in applied for label in report["written"]), f"{name} lost a write"
        assert route is not agent or not (report["failed"] or report["retries"]), (name, report["failed"])
        # HAProxy must close a silent node's connections before the shortest SDK timeout.
        # A client can lose its call in flight, and one connect as each node is marked down.
        assert route is not haproxy or (len(report["failed"]) <= 3 and report["slowest"] < 10), (name, report)


def inside(routes):
    shell(f"echo 127.0.0.1 {NAME} >hosts; mount --bind hosts /etc/hosts")
    restore_zone_a()
    application = harness.create_application(ADMIN, APP)
    for route in routes:
        for fault in FAULTS:
            lose_zone({"agent": agent, "haproxy": haproxy}[route], fault, application)


def outside(routes):
    if os.geteuid() != 0:
        return print("skipped: SDKs in a zone loss: entering the testbed's network needs root")
    if "haproxy" in routes and not (TOOLS / "haproxy").exists():
        print("skipped: HAProxy is not installed")
        routes.remove("haproxy")
    os.environ["TWINKEEP_TESTBED"] = name = f"twinkeep-sdks-{os.getpid()}"
    with tempfile.TemporaryDirectory() as folder:
        try:
            shell("twinkeep testbed up")
            for file in ["callers", "admin.toml", "app.toml"]:
                shell(f"docker cp {name}-clients:/testbed/{file} {folder}")
            pid = shell(f"docker inspect --format '{{{{.State.Pid}}}}' {name}-clients")
            command = ["nsenter", "--target", pid, "--net", "unshare", "--mount", sys.executable, "-B"]
            subprocess.run([*command, __file__, "--inside", *routes], cwd=folder, check=True)
        finally:
            shell("twinkeep testbed down")


signal.signal(signal.SIGTERM, signal.default_int_handler)
if sys.argv[1:2] == ["--inside"]:
    inside(sys.argv[2:])
else:
    outside(sys.argv[1:] or ["agent", "haproxy"])
