"""Checks the proxy against a development cluster, in its directory and in a private network namespace."""

import json
import os
import signal
import socket
import ssl
import sys
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPSConnection
from pathlib import Path

import harness
from harness import HTTP, LISTENERS, MONITORING, agent, eventually, metric, request, shell

assert "TWINKEEP_TEST_ISOLATED" in os.environ, "this script changes the firewall; run it through its test"
SUITE, GRPC_PORT, PEER_PORT, HTTPS_PORT = sys.argv[1:]
A1, B1 = "127.0.1.1", "127.0.2.1"
CLUSTER = f"""
endpoints = [{{ zone = "a", address = "{A1}:{GRPC_PORT}" }}, {{ zone = "b", address = "{B1}:{GRPC_PORT}" }}]
root = "callers/endpoint-root.pem"
"""
ADMIN = 'certificate = "callers/admin.pem"\nprivate-key = "callers/admin.key"\n'
PROXY = f"{LISTENERS}node-port = {HTTPS_PORT}\n"
APPLICATION = harness.create_application("twinkeep --as admin", "twinkeep")
BEARER = {"Authorization": f"Bearer {APPLICATION['TOKEN']}"}
JSON = {"Content-Type": "application/json"}
ENCRYPT = {"keyId": APPLICATION["KMS_KEY_ID"], "plaintext": "c2VjcmV0IHRleHQ="}


def call(path, body=None, headers=None, node=None):
    origin = f"https://{node}:{HTTPS_PORT}" if node else f"http://{HTTP}"
    return request(origin, f"/v1/{path}", body, BEARER | (headers or {}))


def write(name, **options):
    return call(f"secret/data/{name}", {"data": {"a": "b"}}, **options)


def version(name, node=None):
    status, body = call(f"secret/data/{name}", node=node)
    assert status == 200, body
    return body["data"]["metadata"]["version"]


@contextmanager
def dropping(packets, table="test"):
    shell(f"nft 'table ip {table} {{ chain in {{ type filter hook input priority 0; {packets} drop; }}; }}'")
    yield
    shell(f"nft delete table ip {table}")


def signatures_and_tokens_of_every_sdk_pass_through():
    with agent(CLUSTER, PROXY), ExitStack() as stack:
        variables = APPLICATION | harness.THROUGH_AGENT
        for child in [stack.enter_context(harness.sdk(name, variables)) for name in harness.SDKS]:
            harness.wait_until_calling(child)
            report = harness.finish(child)
            assert not report["failed"], report


def forwarded_call_never_gets_the_agents_access():
    shell("twinkeep --as admin access create-token admin --ttl 1h -o admin.token")
    for credential in [ADMIN, 'token-file = "admin.token"']:
        with agent(CLUSTER + credential, PROXY):
            harness.check_agents_access_is_not_lent(APPLICATION["TOKEN"])


def web_pages_and_large_requests_are_refused():
    with agent(CLUSTER, PROXY):
        for headers, status in [
            ({"Origin": "null"}, 403),
            ({"Sec-Fetch-Site": "cross-site"}, 403),
            ({"Host": "page.test"}, 421),
            ({"Sec-Fetch-Mode": "cors", "Connection": "keep-alive", "Expect": "100-continue"}, 200),
            ({"x-twinkeep-min-state-index": str(2**60)}, 200),
        ]:
            assert call("Encrypt", ENCRYPT, headers)[0] == status, headers
        status, body = call("transit/encrypt/x", {"plaintext": "A" * (8 << 20)})
        assert status == 413 and "twinkeep agent" in body["errors"][0], body
        assert metric('twinkeep_agent_requests_total{api="json",outcome="refused"}') == 3


def large_batch_passes_through():
    with agent(CLUSTER, PROXY):
        batch = {"batch_input": [{"plaintext": "A" * 1000}] * 1500}
        status, body = call("transit/encrypt/created-by-encrypt", batch)
        assert status == 200 and len(body["data"]["batch_results"]) == 1500, body


def connections_over_the_limit_wait():
    with agent(CLUSTER, PROXY + "connections-max = 1"):
        with socket.create_connection(tuple(HTTP.split(":"))), suppress(TimeoutError):
            eventually(lambda: metric("twinkeep_agent_free_connections") == 0)
            raise AssertionError(request(f"http://{HTTP}", "/healthz", timeout=0.5))
        assert call("Encrypt", ENCRYPT)[0] == 200


def socket_serves_and_is_removed_at_exit():
    with agent(CLUSTER, PROXY + 'socket = "agent.sock"') as child:
        child.send_signal(signal.SIGHUP)
        assert shell("curl -q -sf --noproxy '*' --unix-socket agent.sock http://kms/readyz") == "ready"
        child.terminate()
        assert child.wait() == 0 and not Path("agent.sock").exists()


def host_selects_the_instance():
    other = shell("twinkeep --as admin instance create other | grep -o 'kst-[0-9a-f]*' | sed -n 1p")
    own, other = (f"{each}.cryptoservice.kms.internal" for each in (shell("cat first-instance"), other))
    with agent(CLUSTER, PROXY + f"hosts = {json.dumps([own, other])}"):
        assert call("Encrypt", ENCRYPT, {"Host": own})[0] == 200
        assert call("Encrypt", ENCRYPT, {"Host": other})[0] == 403


def read_only_request_changes_nothing():
    read_only = {"headers": {"x-twinkeep-read-only": "1"}, "node": A1}
    assert call("transit/encrypt/new", {"plaintext": ""}, **read_only)[0] == 428
    assert write("sign/x", **read_only)[0] == 428
    assert call("transit/keys/new", node=A1)[0] == call("secret/data/sign/x", node=A1)[0] == 404
    assert call("Encrypt", ENCRYPT, {"x-twinkeep-min-state-index": "-1"}, A1)[0] == 400


def write_whose_response_is_lost_is_not_repeated():
    for name in ["lost", "encrypt/lost"]:
        with agent(CLUSTER + 'zone = "a"', PROXY):
            assert [write(name)[0] for _ in range(3)] == [200] * 3
            # Readiness checks and refusals are smaller.
            with dropping(f"ip saddr {A1} tcp sport {HTTPS_PORT} meta length > 380"):
                status, body = write(name)
            assert status == 424 and "may have been applied" in body["errors"][0], body
            assert call(f"secret/metadata/{name}")[1]["data"]["current_version"] == 4


def silent_node_loses_no_call_and_no_later_write():
    for request_once in [lambda: call("Encrypt", ENCRYPT), lambda: write("silent")]:
        with agent(CLUSTER + 'zone = "a"', PROXY):
            assert [request_once()[0] for _ in range(3)] == [200] * 3
            with dropping(f"ip daddr {A1} tcp dport {HTTPS_PORT}"):
                assert [request_once()[0] for _ in range(3)] == [200] * 3
            assert metric("twinkeep_client_hedges_won_total") + metric("twinkeep_client_retries_total") > 0


def lagging_node_serves_nothing_older_than_a_write():
    shell("twinkeep --as admin zone drain b")
    eventually(lambda: json.loads(shell("twinkeep cluster status --output json"))["leader_node_id"] == 1)
    with agent(CLUSTER + 'zone = "b"', PROXY):
        write("lag")
        eventually(lambda: version("lag", B1) == 1)
        with dropping(f"ip daddr {B1} tcp dport {PEER_PORT}"):
            with dropping(f"ip daddr {B1} tcp dport {HTTPS_PORT}", "write"):
                assert write("lag")[0] == 200
            attempts = f'twinkeep_client_attempts_total{{peer="{B1}'
            before = metric(attempts)
            while metric(attempts) < before + 6:
                assert version("lag") == 2
                time.sleep(0.1)
            assert version("lag", B1) == 1


def until_stale(node):
    eventually(lambda: int(call("Encrypt", ENCRYPT, node=node)[1].get("stateAgeMs", 0)))


def create_key_with_boto3():
    """Makes one attempt, without the SDK's retries."""
    script = "import boto3; boto3.client('kms').create_key()"
    env = {
        "HOME": os.getcwd(),
        "AWS_ACCESS_KEY_ID": APPLICATION["ACCESS_KEY_ID"],
        "AWS_SECRET_ACCESS_KEY": APPLICATION["ACCESS_KEY_SECRET"],
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL": f"http://{HTTP}",
        "AWS_MAX_ATTEMPTS": "1",
    }
    with harness.process(harness.TOOLS / "aws/bin/python", "-c", script, env=env) as child:
        assert child.wait() == 0


def write_leaves_a_zone_that_has_no_leader():
    # A leader would keep replicating over its outgoing connections.
    eventually(lambda: shell("twinkeep --as admin zone drain b"))
    eventually(lambda: json.loads(shell("twinkeep cluster status --output json"))["leader_node_id"] == 1)
    with dropping(f"ip daddr {B1} tcp dport {PEER_PORT}"):
        eventually(lambda: write("left", node=A1)[0] == 200)
        until_stale(B1)
        with agent(CLUSTER + 'zone = "b"', PROXY):
            create_key_with_boto3()


def vault_write_without_a_quorum_is_retryable():
    with agent(CLUSTER + 'zone = "a"', PROXY):
        with dropping(f"tcp dport {PEER_PORT}"):
            until_stale(A1)
            until_stale(B1)
            for status, body in [write("refused"), call("transit/keys/refused", {})]:
                assert status == 503 and "may have been applied" not in str(body), (status, body)
            assert metric('twinkeep_agent_requests_total{api="vault",outcome="unknown"}') == 0
        eventually(lambda: write("healed")[0] == 200)
        assert call("secret/data/refused")[0] == call("transit/keys/refused")[0] == 404


def silent_name_server_fails_no_call():
    cluster, dnsmasq = CLUSTER, ["dnsmasq", "--no-daemon", "--conf-file=", "--no-resolv", "--local=/test/"]
    for node, address in [("a1", A1), ("b1", B1)]:
        shell(f"""sed -i 's/^dns-names = .*/dns-names = ["{node}.test"]/' {node}/twinkeepd.toml""")
        shell(f"twinkeep dev kill-node {node}; twinkeep dev start-node {node}")
        cluster = cluster.replace(address, f"{node}.test")
        dnsmasq.append(f"--host-record={node}.test,{address}")
    shell("echo 'nameserver 127.0.0.1' >resolv.conf; mount --bind resolv.conf /etc/resolv.conf")

    def call_for(seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for status, body in [call("Encrypt", ENCRYPT), call("secret/data/db")]:
                assert status == 200, body
            time.sleep(0.2)
        assert write("dns")[0] == request(f"http://{MONITORING}", "/readyz")[0] == 200

    with harness.process(*dnsmasq), agent(cluster + 'zone = "a"', PROXY):
        eventually(lambda: write("dns")[0] == 200)
        eventually(lambda: shell(f"ss -Htn state established dst {B1}:{GRPC_PORT}"))
        with dropping("meta l4proto { tcp, udp } th dport 53", "dns"):
            call_for(240)
            with dropping(f"ip daddr {A1} tcp dport {{ {GRPC_PORT}, {HTTPS_PORT} }}"):
                call_for(60)


def until_readyz(words):
    eventually(lambda: words in request(f"http://{MONITORING}", "/readyz")[1])


def wrong_https_port_or_name_is_not_ready():
    for proxy in [f"{LISTENERS}node-port = 1", PROXY + 'node-name = "other.test"']:
        with agent(CLUSTER, proxy):
            assert request(f"http://{MONITORING}", "/readyz")[0] == 503
            eventually(lambda: "no node is ready on its HTTPS port" in Path("agent.log").read_text())
            assert request(f"http://{MONITORING}", "/readyz")[0] == call("Encrypt", ENCRYPT)[0] == 503


def idle_proxy_notices_a_firewall_and_its_removal():
    with agent(CLUSTER + 'zone = "a"', PROXY):
        until_readyz("ready\n")
        with dropping(f"ip daddr {A1} tcp dport {HTTPS_PORT}"):
            for _ in range(30):
                assert request(f"http://{MONITORING}", "/readyz")[0] == 200
                time.sleep(0.2)
        with dropping(f"tcp dport {HTTPS_PORT}"):
            until_readyz("proxy.node-port")
        until_readyz("ready\n")


def expired_listener_certificate_is_not_ready():
    with agent(CLUSTER, PROXY) as child:
        assert metric("twinkeep_agent_proxy_certificate_left_seconds") > 0
        shell("openssl x509 -in local.pem -signkey local.key -days 0 -out old.pem; mv old.pem local.pem")
        child.send_signal(signal.SIGHUP)
        until_readyz("proxy.tls-certificate has expired")


def until_readiness(node, plain, fresh):
    """Waits for the statuses of /readyz and /readyz?fresh, on both ports that serve them."""
    nodes = tomllib.loads(Path("layout.toml").read_text())["node"]
    [metrics] = [each["metrics-address"] for each in nodes if each["metrics-address"].startswith(node)]
    for origin in [f"https://{node}:{HTTPS_PORT}", f"http://{metrics}"]:
        for path, status in [("/readyz?fresh", fresh), ("/readyz", plain)]:
            eventually(lambda at=(origin, path), status=status: request(*at)[0] == status)


def haproxy_prefers_fresh_nodes():
    for node in ["a1", "b1"]:
        shell(f"""sed -i '/^dns-names = /a trusted-proxies = ["127.0.9.9/32"]' {node}/twinkeepd.toml""")
        shell(f"twinkeep dev kill-node {node}; twinkeep dev start-node {node}")
    replacements = {
        "user haproxy": "",
        "group haproxy": "",
        "chroot /var/lib/haproxy": "",
        "log /dev/log local0": "log stderr local0 emerg",
        "mode tcp": "mode tcp\n    source 127.0.9.9",
        "kms.internal": "localhost",
        ":7103": f":{HTTPS_PORT}",
    }
    context = ssl.create_default_context(cafile="callers/endpoint-root.pem")

    def connect():
        return HTTPSConnection("localhost:8443", timeout=10, context=context)

    def is_stale(connection):
        connection.request("POST", "/v1/Encrypt", json.dumps(ENCRYPT), BEARER | JSON)
        body = json.load(connection.getresponse())
        assert "ciphertext" in body, body
        return int(body.get("stateAgeMs", 0)) > 0

    def all_are(stale):
        return all(is_stale(connect()) == stale for _ in range(8))

    def probe(connection):
        try:
            return "stale" if is_stale(connection) else "fresh"
        except OSError as error:
            assert not isinstance(error, TimeoutError), "HAProxy kept a connection to a silent node"
            return "closed"

    def none_is_stale(connections):
        """Keeps only the stale connections in the list, because a closed one cannot be probed again."""
        connections[:] = [each for each in connections if probe(each) == "stale"]
        return not connections

    # Two servers are missing, as after the loss of a node in each zone.
    with harness.haproxy([A1, B1, "127.0.1.2", "127.0.2.2"], replacements):
        # A leader would keep replicating over its outgoing connections.
        eventually(lambda: shell("twinkeep --as admin zone drain b"))
        eventually(lambda: json.loads(shell("twinkeep cluster status --output json"))["leader_node_id"] == 1)
        until_readiness(B1, 200, 200)
        with dropping(f"ip daddr {B1} tcp dport {PEER_PORT}"):
            until_stale(B1)
            eventually(lambda: all_are(stale=False))
            until_readiness(B1, 200, 503)

            with dropping(f"tcp dport {PEER_PORT}", "quorum"):
                until_readiness(A1, 200, 503)
                # Longer than HAProxy needs to mark the last fresh server down.
                time.sleep(3)
                eventually(lambda: all_are(stale=True))
                kept = [connect() for _ in range(4)]
                assert all(map(is_stale, kept))
            # No connection may stay on b1, which is still cut off.
            until_readiness(A1, 200, 200)
            eventually(lambda: none_is_stale(kept))
            eventually(lambda: all_are(stale=False))
        until_readiness(B1, 200, 200)
        kept = [connect() for _ in range(4)]
        assert not any(map(is_stale, kept))
        with dropping(f"ip daddr {A1} tcp dport {HTTPS_PORT}"):
            assert "closed" in [probe(each) for each in kept]
            eventually(lambda: all_are(stale=False))


def monitoring_refuses_web_pages():
    with agent(CLUSTER, PROXY):
        assert request(f"http://{MONITORING}", "/metrics", None, {"Origin": "null"})[0] == 403
        assert request(f"http://{MONITORING}", "/metrics", None, {"Host": "page.test"})[0] == 421


def outage_is_reported_in_each_apis_format():
    with agent(CLUSTER, PROXY), ThreadPoolExecutor(4) as pool:
        until_readyz("ready\n")
        shell("twinkeep dev kill-zone a; twinkeep dev kill-zone b")
        pending = {
            "message": pool.submit(call, "Encrypt", ENCRYPT),
            "errors": pool.submit(write, "outage"),
            "Code": pool.submit(request, f"http://{HTTP}", "/?Action=Encrypt&Plaintext=c2VjcmV0"),
            "__type": pool.submit(request, f"http://{HTTP}", "/", {}, {"x-amz-target": "TrentService.Sign"}),
        }
        for member, future in pending.items():
            status, body = future.result()
            assert status == 503 and member in body and "cannot connect" in str(body), body
        assert request(f"http://{MONITORING}", "/readyz")[0] == 503
        assert request(f"http://{MONITORING}", "/healthz")[0] == 200
    log = Path("agent.log").read_text()
    assert log.count("requests are failing") == 1, log
    assert "an attempt failed" in log and APPLICATION["TOKEN"] not in log and "c2VjcmV0" not in log


QUICK = [
    signatures_and_tokens_of_every_sdk_pass_through,
    forwarded_call_never_gets_the_agents_access,
    web_pages_and_large_requests_are_refused,
    large_batch_passes_through,
    connections_over_the_limit_wait,
    socket_serves_and_is_removed_at_exit,
    host_selects_the_instance,
    read_only_request_changes_nothing,
    write_whose_response_is_lost_is_not_repeated,
    silent_node_loses_no_call_and_no_later_write,
    lagging_node_serves_nothing_older_than_a_write,
    monitoring_refuses_web_pages,
    outage_is_reported_in_each_apis_format,
]
SUITES = {
    "quick": QUICK,
    "leaderless": [vault_write_without_a_quorum_is_retryable, write_leaves_a_zone_that_has_no_leader],
    "readiness": [
        wrong_https_port_or_name_is_not_ready,
        idle_proxy_notices_a_firewall_and_its_removal,
        expired_listener_certificate_is_not_ready,
    ],
    "haproxy": [haproxy_prefers_fresh_nodes],
    "dns": [silent_name_server_fails_no_call],
}
eventually(lambda: version("db", A1) and version("db", B1))
for check in SUITES[SUITE]:
    check()
    print("ok:", check.__name__, flush=True)
