"""Agents of the dev cluster in the working directory."""

import contextlib
import re
import tomllib
from pathlib import Path

from harness import background, eventually, run

NODES = {node["zone"]: node for node in tomllib.loads(Path("layout.toml").read_text())["node"]}


def admin(line):
    return run(f"twinkeep --as admin {line}")


def configure(caller, sections, zone="a"):
    if not Path(caller).exists():
        admin(f"access issue-certificate {caller} --out {caller}")
    endpoints = ", ".join(f'{{ zone = "{z}", address = "{NODES[z]["client-address"]}" }}' for z in "ab")
    Path("agent.toml").write_text(f"""
        [cluster]
        endpoints = [{endpoints}]
        zone = "{zone}"
        root = "callers/endpoint-root.pem"
        certificate = "{caller}/{caller}.pem"
        private-key = "{caller}/{caller}.key"
        [monitoring]
        listen = "127.0.0.1:7111"
        {sections}""")


def refusal():
    return run("timeout 30 twinkeep agent agent.toml", code=1)


@contextlib.contextmanager
def agent(command="twinkeep agent agent.toml"):
    with background("agent", command) as process:
        eventually(lambda: process.poll() is not None or "the agent is running" in log())
        assert process.poll() is None
        yield process


def log():
    return Path("agent.log").read_text()


def is_ready():
    return run("curl -s -o /dev/null -w %{http_code} http://127.0.0.1:7111/readyz") == "200"


def metric(name):
    text = run("curl -sSf http://127.0.0.1:7111/metrics")
    return float(re.search(rf"^twinkeep_agent_{re.escape(name)}\S* (\S+)$", text, re.M)[1])


@contextlib.contextmanager
def blocked(zone, kind):
    """Drops the packets to a node's `client` or `peer` address, in the test's network namespace."""
    host, port = NODES[zone][f"{kind}-address"].split(":")
    rule = f"type filter hook input priority 0; ip daddr {host} tcp dport {port} drop;"
    run("nft -f -", stdin=f"table ip {kind}_{zone} {{\nchain input {{ {rule} }}\n}}\n")
    try:
        yield
    finally:
        run(f"nft delete table ip {kind}_{zone}")


@contextlib.contextmanager
def zone_b_lagging():
    # A leader would keep replicating over its outgoing connections.
    eventually(lambda: run("twinkeep zone drain b"))
    with blocked("b", "peer"):
        eventually(lambda: run("twinkeep zone undrain b"))
        yield
    until_healthy()


def until_healthy():
    eventually(lambda: "any one zone may be lost" in admin("cluster watch --count 1"))
