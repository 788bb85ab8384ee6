"""Instances that cannot serve, in the list, on their page and in the overview."""

import contextlib
import hashlib
import select
import socket
import socketserver
import ssl
import threading

from playwright.sync_api import expect


@contextlib.contextmanager
def relay(address):
    """Forward a loopback port to a node. Leaving closes the port and its connections."""
    stopped, (host, port) = threading.Event(), address.split(":")
    # Development nodes may connect to this port of any address in their VPC.
    spare = host.rpartition(".")[0] + ".200"

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection((host, port)) as node:
                other = {self.request: node, node: self.request}
                while not stopped.is_set():
                    for source in select.select(list(other), [], [], 0.1)[0]:
                        if not (data := source.recv(65536)):
                            return
                        other[source].sendall(data)

    with socketserver.ThreadingTCPServer((spare, int(port)), Forward) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"{spare}:{port}"
        finally:
            stopped.set()
            server.shutdown()


def finding(user, title):
    return user.card("Needs action").locator(".advice").filter(has_text=title)


def is_down(user, name, kind, reason):
    user.open(f"instances?type={kind}")
    row = user.main.get_by_role("row").filter(has=user.page.get_by_role("link", name=name, exact=True))
    expect(row.locator(".badge.good")).to_have_count(0)
    user.sees(f"Not serving {reason}", row)
    user.inspect(f"down-{name}-list")
    user.follow(name)
    expect(user.main.locator(".heading .badge.bad")).to_have_text("Not serving")
    user.sees(reason)
    assert "twinkeep instance" not in user.main.inner_text()
    user.inspect(f"down-{name}")


def dead_proxy_is_shown(cluster, user):
    proxy = cluster.call("DescribeExternal", instanceId="external")["proxy"]
    secret = (cluster.home / "callers/xks.secret").read_text()
    user.open("instances/create?type=External")
    user.submit("Create instance", {"Name": "remote", "Callers from any network": True})
    user.send("Connect", {"Endpoint service": True})
    user.sees("No endpoint service allows this instance")
    user.inspect("no-endpoint-service")
    with relay(cluster.nodes()[0]["https-address"]) as address:
        values = {
            "Public endpoint": True,
            "Domain name": address,
            "Path": proxy["path"],
            "AccessKey ID": proxy["accessKeyId"],
            "AccessKey secret": secret,
            "Timeout in milliseconds": "10000",
            "Fingerprints": "ab" * 32,
        }
        user.refused("Connect", values, "Fingerprints", "Check the fingerprints")
        assert "twinkeep instance" not in user.main.inner_text()
        leaf = ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(tuple(address.split(":"))))
        trust = {"Fingerprints": hashlib.sha256(leaf).hexdigest()}
        user.submit("Connect", {"AccessKey secret": secret, **trust})
        expect(user.main.locator(".heading .badge.good")).to_have_text("Serving")
    is_down(user, "remote", "External", "No node can use the XKS proxy")
    user.open("")
    failing = finding(user, "An XKS proxy is failing")
    user.sees("Each of nodes 1, 2, 3, 4 cannot use an endpoint of remote", failing)
    user.inspect("overview-dead-proxy")
    user.follow("Runbook", failing)
    user.sees("check the proxy, the key manager and the network")
    cluster.call("DisconnectExternal", "admin", instanceId="remote")
    user.open("")
    user.follow("Open remote", finding(user, "An XKS proxy is disconnected"))


def disconnected_hsm_is_shown(cluster, user):
    cluster.call("DisconnectHsm", "admin", instanceId="hardware")
    is_down(user, "hardware", "Hardware", "The HSM is disconnected")
    user.open("")
    user.sees("No key of hardware can be used", finding(user, "An HSM is disconnected"))
    user.inspect("overview-hsm-disconnected")
    user.open("instances?type=Hardware")
    user.follow("Enable", user.row("hardware"))
    user.refused("Connect", {"Password": "wrong-password"}, "Password", "refused the user or password")
    assert "CKR_" not in user.main.inner_text()
    user.open("")
    user.sees("No key of hardware can be used", finding(user, "An HSM is disconnected"))
    user.open("instances/connect?instance=hardware")
    user.submit("Connect", {"Password": (cluster.home / "hsm/password").read_text()})
    expect(user.main.locator(".heading .badge.good")).to_have_text("Serving")


def sealed_cluster_is_shown(cluster, user):
    cluster.cli("seal", "--all", "--yes")
    is_down(user, "key-manager", "Software", "The nodes are sealed")
    user.open("")
    user.sees("The cluster is sealed")
    user.sees("4 sealed", user.fact("Nodes up"))
    assert "· Leader" not in user.main.inner_text()
    expect(user.main.get_by_role("button", name="Unseal")).to_have_count(1)
    user.inspect("overview-sealed")
    cluster.cli("dev", "up")
    user.sees("Ready to survive the loss of a zone")
