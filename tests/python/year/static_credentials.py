"""Tokens and certificates that nobody renews. `doctor` must name each one a week before it expires."""

import re

import kmip_client
from host import CLUSTER, DAY, Host, new_host
from polling import eventually

# In days.
LIFETIMES = {
    "billing": 30,
    "web-server": 90,
    "approle/batch": 120,
    "kmip-client": 200,
    "kmip-server": 250,
    "storage": 300,
    "reports": 365,
    "secret-files": 397,
}
# What doctor must say about each of them.
PATTERNS = {
    "approle/batch": "secret id .*approle/batch",
    "kmip-client": "agent.toml array.*`pin [0-9a-f]",
    "kmip-server": "kmip.tls-certificate",
    **{name: f"certificate .* of the caller {name} has no successor" for name in ("billing", "reports")},
    **{
        name: f"token .* of the caller {name} has no successor|caller {name} uses .*token"
        for name in ("web-server", "storage", "secret-files")
    },
}
AGENT = f"""{CLUSTER}
token-file = "secret-files.token"

[[secrets.file]]
secret = "password"
path = "password"

[kmip]
listen = "127.0.0.1:5696"
tls-certificate = "kmip-server.pem"
tls-key = "kmip-server.key"

[[kmip.client]]
name = "array"
certificates = ["kmip-client.pem"]
token-file = "storage.token"
instance = "main"
folder = "kmip/array"
"""


def prepare(host: Host) -> None:
    host.run("""
        echo value | twinkeep secret create password
        for caller in billing web-server batch storage reports secret-files; do
            twinkeep access put-policy --caller $caller --instance main --template secret-admin
        done
        twinkeep access login-role put approle/batch --caller batch
    """)
    for name, days in LIFETIMES.items():
        if name in ("billing", "reports"):
            host.run(f"twinkeep access issue-certificate {name} --ttl {days}d --out {name}")
        elif name.startswith("approle/"):
            host.run(f"twinkeep access secret-id create {name} --ttl {days}d -o secret-id")
        elif name.startswith("kmip-"):
            host.certificate(f"agent/{name}", days)
        else:
            host.run(f"twinkeep access create-token {name} --ttl {days}d -o agent/{name}.token")
    host.start_agent(AGENT)
    assert len(kmip_client.get(kmip_client.create())) == 32


def named(host: Host) -> set[str]:
    texts = "\n".join(finding["text"] for finding in host.warnings())
    return {name for name, pattern in PATTERNS.items() if re.search(pattern, texts)}


def main() -> None:
    with new_host() as host:
        prepare(host)
        host.until_healthy()
        due = {days - 8: name for name, days in LIFETIMES.items()}
        for day in sorted({*due, *range(20, 401, 20)}):
            host.move_clock(day * DAY)
            if name := due.get(day):
                eventually(lambda name=name: name in named(host), interval=1)
            early = [name for name in named(host) if LIFETIMES[name] - day > 30]
            assert not early, f"day {day}: {early}"
        host.run("twinkeep key list")


main()
