"""`twinkeep agent --check`, and the warning about an unknown zone."""

from pathlib import Path

from agents import NODES, agent, configure, log
from harness import eventually, run

SECTIONS = f"""
[proxy]
socket = "proxy.sock"
[kubernetes]
key = "key-{"ab" * 16}"
socket = "unused.sock"
state-file = "unused.json"
[[secrets.file]]
secret = "db/a"
path = "unused/a"
"""
MISTAKES = [
    ("endpoint-root.pem", "missing.pem", "cluster.root"),
    (NODES["a"]["client-address"], "127.0.1.1", "cluster.endpoints"),
    ('zone = "a"\n', 'zone = "c"\n', 'cluster.zone: no endpoint is in zone "c"'),
    ("billing.key", "missing.key", "cluster.certificate"),
    ("[cluster]", '[cluster]\nmemory-file = "/dev/zero"', "not a regular file"),
    ("[proxy]", '[proxy]\nnode-root = "missing.pem"', "missing.pem"),
    ("[proxy]", "[proxy]\nnode-port = 70000", "proxy.node-port: expected an integer from 0 to 65535"),
    ('path = "', 'path =\u00a0"', "no-break space"),
    ("proxy.sock", "s" * 108, "proxy.socket"),
    ("unused.sock", "layout.toml", "kubernetes.socket"),
    ("unused.json", "layout.toml", "kubernetes.state-file"),
    ("unused/a", "callers", "secrets.file.path"),
]


def check_mistakes_are_found_without_writing():
    configure("billing", SECTIONS)
    run("twinkeep agent --check agent.toml")
    for old, new, words in MISTAKES:
        Path("bad.toml").write_text(Path("agent.toml").read_text().replace(old, new))
        error = run("twinkeep agent --check bad.toml", code=1)
        assert words in error, error
    assert not list(Path().glob("*unused*"))


def check_unknown_zone_starts_with_a_warning():
    configure("billing", '[proxy]\nsocket = "proxy.sock"', zone="c")
    with agent():
        eventually(lambda: "cluster.zone" in log(), 30)
