"""No call fails, with default timeouts, when the zone of both the client and the leader is lost."""

import asyncio
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from support import approle, eventually

import twinkeep


@contextmanager
def killed(cluster, nodes):
    zone = nodes[0]["name"][0]
    cluster.cli(f"dev kill-zone {zone}")
    try:
        yield
    finally:
        cluster.cli(f"dev start-zone {zone}")


@contextmanager
def silent(cluster, nodes):
    """Stops the processes and drops their packets, so that not even the kernel responds."""
    assert "TWINKEEP_TEST_ISOLATED" in os.environ, "needs a private network"
    hosts = ", ".join(node["client-address"].split(":")[0] for node in nodes)
    pids = [int((cluster.home / node["name"] / "pid").read_text()) for node in nodes]
    rules = f"""add table ip loss
        add chain ip loss input {{ type filter hook input priority 0; }}
        add rule ip loss input ip daddr {{ {hosts} }} drop
    """
    subprocess.run(["nft", rules], check=True)
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        subprocess.run(["nft", "delete table ip loss"], check=True)


class Load:
    """Repeats each step in its own thread. An exception in any of them fails the test."""

    def __init__(self, *steps):
        self.times = {step.__name__: [] for step in steps}
        self.stop = threading.Event()
        self.threads = ThreadPoolExecutor(len(steps))
        self.workers = [self.threads.submit(self.repeat, step) for step in steps]

    def repeat(self, step):
        times = self.times[step.__name__]
        while not self.stop.wait(0.01):
            started = time.monotonic()
            step(len(times))
            times.append(time.monotonic() - started)

    def advance(self):
        """Waits for 20 more rounds of every step."""
        goals = [(times, len(times) + 20) for times in self.times.values()]
        eventually(lambda: any(w.done() for w in self.workers) or all(len(t) >= goal for t, goal in goals))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.threads.shutdown()
        for worker in self.workers:
            worker.result()


@pytest.mark.parametrize("fault", [killed, silent])
def test_zone_loss_fails_no_call(cluster, kms, fault):
    name = fault.__name__
    key = kms.create_key("AES_256").key.key_id
    kms.create_secret(name, b"0")
    zone = eventually(lambda: next((node.zone for node in kms.nodes() if node.leader), None))
    lost = [node for node in cluster.nodes() if node["zone"] == zone]
    # This client knows the other zone only by discovery, and the asyncio client knows no zones at all.
    client = cluster.client([lost[0]["client-address"]], zone=zone)
    async_client = cluster.client(cls=twinkeep.AsyncClient, discover=False)
    # Its tokens expire during the fault, also while there is no leader to renew them.
    signed_in = cluster.client(login=approle(cluster, name, "--ttl 2s"), zone=zone)
    ciphertext = client.encrypt(key, b"data", min_state_index=kms.state_index).ciphertext
    created = {}

    def healthy():
        return sum(node.healthy for node in client.nodes())

    def local_attempts():
        return sum(node.attempts for node in client.nodes() if node.zone == zone)

    def crypto(_):
        assert client.decrypt(client.encrypt(key, b"data").ciphertext).plaintext == b"data"

    def async_crypto(_):
        assert (
            asyncio.run(async_client.decrypt(ciphertext, min_state_index=kms.state_index)).plaintext
            == b"data"
        )

    def login_crypto(_):
        assert signed_in.decrypt(ciphertext, min_state_index=kms.state_index).plaintext == b"data"

    def keys(_):
        new = client.create_key("AES_256", description=name).key.key_id
        created[new] = client.encrypt(new, new.encode()).ciphertext

    def secrets(count):
        value = b"%d" % count
        assert (
            client.put_secret_value(name, value, expected_version_id=f"v{count + 1}").version_id
            == f"v{count + 2}"
        )
        assert client.get_secret_value(name).value == value

    with client, signed_in:
        eventually(lambda: healthy() == len(cluster.nodes()))
        with Load(crypto, async_crypto, login_crypto, keys, secrets) as load:
            load.advance()
            with fault(cluster, lost):
                with cluster.client(
                    [f"{n['zone']}={n['client-address']}" for n in cluster.nodes()], zone=zone
                ) as late:
                    assert late.decrypt(ciphertext).plaintext == b"data"
                eventually(lambda: healthy() == len(cluster.nodes()) - len(lost))
                load.advance()
            eventually(lambda: healthy() == len(cluster.nodes()))
            before = local_attempts()
            load.advance()
            eventually(lambda: local_attempts() > before + 20)

        assert {key.key_id for key in client.list_keys() if key.description == name} == created.keys()
        assert all(client.decrypt(data).plaintext == new.encode() for new, data in created.items())
    asyncio.run(async_client.close())
    for step, times in load.times.items():
        print(f"\n{name} zone, {step}: {len(times)} rounds, longest {max(times) * 1000:.0f} ms", end="")
