"""The retry rules, against scripted nodes."""

import asyncio
import gc
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support import ScriptedNode, eventually, refuses, responds, silent

import twinkeep
from twinkeep import _node, _pool, _router, errors
from twinkeep._schema import message_class
from twinkeep.types import EncryptRequest, GenerateRandomRequest

# The standard check value of CRC-32C.
RANDOM = {"data": b"123456789", "data_crc32c": 0xE3069283}


@pytest.fixture
def scripted(pki, monkeypatch):
    """Returns a client in zone a and its nodes. The last of several nodes is in zone b."""
    monkeypatch.setattr(_node, "AVOID_S", 600)
    with ExitStack() as stack:

        def start(*scripts, hedge=600, cls=twinkeep.Client):
            monkeypatch.setattr(_router.Router, "hedge_delay", lambda *_: hedge)
            nodes = [ScriptedNode(pki, script) for script in scripts]
            endpoints = [f"{'b' if node is nodes[-1] else 'a'}=127.0.0.1:{node.port}" for node in nodes]
            client = cls(endpoints, root=pki / "node.pem", token="t", zone="a", discover=False, timeout=30)
            for node in nodes:
                stack.callback(node.server.stop, 0)
            stack.callback(client._pool.close)
            return client, *nodes

        yield start


def slow_disk(**fields):
    """Sheds every call that allows it."""
    info = message_class("standard.ErrorInfo")(reason="NODE_SLOW")
    status = message_class("standard.Status")()
    status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info.SerializeToString())
    shed = refuses("UNAVAILABLE", ("grpc-status-details-bin", status.SerializeToString()))

    def respond(context):
        return shed(context) if "x-twinkeep-may-shed" in dict(context.invocation_metadata()) else fields

    return respond


def attempts(client):
    return [node.attempts for node in client.nodes()]


def test_calls_stay_in_their_zone_and_carry_the_newest_state_index(scripted):
    kms, a, b = scripted(responds(state_index=7), responds())
    kms.create_key("AES_256")
    a.respond = responds(state_index=3)
    kms.describe_key("k")
    kms.describe_key("k", min_state_index=2)
    kms.describe_key("k", min_state_index=9)
    assert [request.min_state_index for request in a.requests] == [0, 7, 7, 9]
    assert not b.requests


def test_silent_node_is_hedged_and_then_avoided(scripted):
    kms, *_ = scripted(silent, responds(**RANDOM), hedge=0.05)
    assert kms.generate_random(9).data == RANDOM["data"]
    kms._router.hedge_delay = lambda _: 600
    kms.generate_random(9)
    assert attempts(kms) == [1, 2]


def test_slow_node_is_left_without_budget_and_used_again_later(scripted, monkeypatch):
    monkeypatch.setattr(_router, "BUDGET_MAX", 0)
    monkeypatch.setattr(_node, "SLOW_S", 600)
    kms, a, _ = scripted(slow_disk(**RANDOM), responds(**RANDOM))
    kms.generate_random(9)
    kms.generate_random(9)
    assert attempts(kms) == [1, 2]
    a.respond = responds(**RANDOM)
    kms._pool.nodes[0].slow_until = 0
    kms.generate_random(9)
    assert attempts(kms) == [2, 2]


@pytest.mark.parametrize(("nodes", "count"), [(1, 1), (2, 3), (4, 3)])
def test_call_succeeds_when_every_node_is_slow(scripted, monkeypatch, nodes, count):
    monkeypatch.setattr(_router, "BUDGET_MAX", 0)
    kms, *_ = scripted(*[slow_disk(**RANDOM)] * nodes)
    assert kms.generate_random(9).data == RANDOM["data"]
    assert sum(attempts(kms)) == count


def test_stale_node_is_avoided(scripted):
    kms, *_ = scripted(responds(state_age_ms=6000), responds())
    assert [kms.get_secret_value("s").state_age_ms for _ in range(2)] == [6000, 0]


def test_retry_goes_to_the_other_zone_with_the_same_token(scripted):
    kms, a1, a2, b = scripted(refuses("UNAVAILABLE"), refuses("UNAVAILABLE"), responds())
    kms.rotate_key("k")
    assert a1.requests + a2.requests == b.requests
    kms.rotate_key("k")
    first, second = (request.idempotency_token for request in b.requests)
    assert len(first) == 16 and first != second


def test_write_outlasts_an_election_while_the_local_zone_holds_it(scripted):
    def electing(context):
        return refuses("UNAVAILABLE")(context) if len(b.requests) < 6 else {"state_index": 5}

    kms, *_, b = scripted(silent, silent, silent, electing, hedge=0.05)
    assert kms.rotate_key("k").state_index == 5


@pytest.mark.parametrize(
    ("method", "code", "error", "count", "unknown"),
    [
        ("describe_key", "UNAVAILABLE", errors.Unavailable, 3, False),
        ("describe_key", "INTERNAL", errors.Internal, 3, False),
        ("describe_key", "PERMISSION_DENIED", errors.PermissionDenied, 1, False),
        ("describe_key", "RESOURCE_EXHAUSTED", errors.ResourceExhausted, 1, False),
        ("rotate_key", "ABORTED", errors.Aborted, 1, False),
        ("rotate_key", "INTERNAL", errors.Internal, 1, True),
    ],
)
def test_refusal_is_retried_by_its_code(scripted, method, code, error, count, unknown):
    kms, *_ = scripted(refuses(code), refuses(code))
    with pytest.raises(error) as raised:
        getattr(kms, method)("k")
    assert (sum(attempts(kms)), raised.value.outcome_unknown) == (count, unknown)


def test_refused_write_waits_for_its_slow_attempt_and_has_a_known_outcome(scripted):
    hedged = threading.Event()

    def slow(context):
        hedged.wait()
        time.sleep(0.6)
        return refuses("RESOURCE_EXHAUSTED")(context)

    def quick(context):
        hedged.set()
        return refuses("RESOURCE_EXHAUSTED")(context)

    kms, *_ = scripted(slow, quick, hedge=0.05)
    with pytest.raises(errors.ResourceExhausted) as raised:
        kms.rotate_key("k")
    assert (attempts(kms), raised.value.outcome_unknown) == ([1, 1], False)


def test_refused_write_with_an_unknown_outcome_does_not_wait_for_a_partitioned_node(scripted):
    def holds(context):
        ended = threading.Event()
        if context.add_callback(ended.set):
            ended.wait(20)
        return {}

    kms, *_ = scripted(holds, refuses("INTERNAL"), hedge=0.05)
    with pytest.raises(errors.Internal) as raised:
        kms.rotate_key("k")
    assert (attempts(kms), raised.value.outcome_unknown) == ([1, 1], True)


@pytest.mark.parametrize(("reason", "count"), [("CONCURRENT_CHANGE", 3), ("REVISION_MISMATCH", 1)])
def test_aborted_write_is_retried_by_its_reason(scripted, reason, count):
    info = message_class("standard.ErrorInfo")(reason=reason).SerializeToString()
    status = message_class("standard.Status")()
    status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info)
    aborts = refuses("ABORTED", ("grpc-status-details-bin", status.SerializeToString()))
    kms, *_ = scripted(aborts, aborts)
    with pytest.raises(errors.Aborted, match=reason):
        kms.rotate_key("k")
    assert sum(attempts(kms)) == count


def test_throttled_call_waits_unless_the_delay_exceeds_its_timeout(scripted):
    kms, a, _ = scripted(refuses("RESOURCE_EXHAUSTED", ("grpc-retry-pushback-ms", "300")), responds())
    started = time.monotonic()
    kms.describe_key("k")
    assert time.monotonic() - started >= 0.3
    a.respond = refuses("RESOURCE_EXHAUSTED", ("grpc-retry-pushback-ms", "90000"))
    with pytest.raises(errors.ResourceExhausted) as raised:
        kms.describe_key("k")
    assert raised.value.retry_after == 90


def test_rate_limited_write_is_retried_until_it_is_admitted(scripted):
    info = message_class("standard.ErrorInfo")(reason="RATE_LIMITED").SerializeToString()
    status = message_class("standard.Status")()
    status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info)
    details = ("grpc-status-details-bin", status.SerializeToString())
    limited = refuses("RESOURCE_EXHAUSTED", details, ("grpc-retry-pushback-ms", "5"))
    admitted = responds()
    kms, node = scripted(limited)
    node.respond = lambda *call: (limited if len(node.requests) < 8 else admitted)(*call)
    kms.rotate_key("k")
    assert len(node.requests) == 8
    node.respond = refuses("RESOURCE_EXHAUSTED", details, ("grpc-retry-pushback-ms", "90000"))
    with pytest.raises(errors.ResourceExhausted) as raised:
        kms.rotate_key("k")
    assert (raised.value.retry_after, raised.value.outcome_unknown) == (90, False)


def test_empty_budget_stops_retries(scripted, monkeypatch):
    monkeypatch.setattr(_router, "BUDGET_MAX", 3)
    kms, node = scripted(refuses("INTERNAL"))
    for _ in range(5):
        with pytest.raises(errors.Internal):
            kms.describe_key("k")
    assert len(node.requests) == 5 + 3


def test_write_that_times_out_can_be_repeated(scripted):
    kms, node = scripted(silent)
    with pytest.raises(errors.DeadlineExceeded, match="RotateKey timed out after 1.5 s") as raised:
        kms.rotate_key("k", timeout=1.5)
    assert raised.value.outcome_unknown
    node.respond = responds()
    kms.rotate_key("k", idempotency_token=raised.value.idempotency_token)
    assert {request.idempotency_token for request in node.requests} == {raised.value.idempotency_token}


def test_corrupted_response_is_never_returned(scripted):
    kms, a, b = scripted(responds(**RANDOM | {"data": b"123456780"}), responds(**RANDOM))
    assert kms.generate_random(9).data == RANDOM["data"]
    a.respond = b.respond = responds()
    with pytest.raises(errors.DataLoss, match="did not verify the checksum of plaintext"):
        kms.encrypt("k", b"x")
    with pytest.raises(errors.DataLoss, match="one result for each item"):
        kms.generate_random_batch([GenerateRandomRequest(9)])


def test_batch_with_unserved_items_returns_the_best_response(scripted):
    unserved = {"error": {"code": 14, "reason": "ERROR_REASON_HSM_UNAVAILABLE"}}
    kms, *_ = scripted(responds(results=[unserved] * 2), responds(results=[{"ok": RANDOM}, unserved]))
    served, failed = kms.generate_random_batch([GenerateRandomRequest(9)] * 2)
    assert (served.data, failed.error.reason) == (RANDOM["data"], "HSM_UNAVAILABLE")


def test_item_that_fits_in_no_batch_fails_alone(scripted):
    kms, _ = scripted(responds(results=[{"ok": {"verified_plaintext_crc32c": True}}] * 2))
    results = kms.encrypt_batch([EncryptRequest("k", bytes(size)) for size in (1, 3 << 20, 1)])
    assert [bool(result) for result in results] == [True, False, True]
    assert results[1].error.reason == "REQUEST_TOO_LARGE"


def test_enum_value_of_a_newer_server_is_kept(scripted):
    kms, _ = scripted(responds(key={"spec": 999}))
    assert kms.describe_key("k").key.spec == "UNKNOWN_999"


def test_name_fails_over_between_its_addresses_while_dns_is_down(pki, monkeypatch):
    first = ScriptedNode(pki, responds(revision=1), "127.0.0.2:0")
    second = ScriptedNode(pki, silent, f"127.0.0.3:{first.port}")
    lookups = []

    def resolve(host, port, **_):
        lookups.append(host)
        if len(lookups) > 1:
            raise socket.gaierror("no DNS")
        return [((address, port),) for address in ("127.0.0.2", "127.0.0.3")]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(_pool, "RESOLVE_S", 0.05)
    with twinkeep.Client(f"kms.test:{first.port}", root=pki / "node.pem", token="t", discover=False) as kms:
        assert kms.get_secret_value("s").revision == 1
        eventually(lambda: len(lookups) > 2)
        first.server.stop(0).wait()
        second.respond = responds(revision=2)
        assert kms.get_secret_value("s").revision == 2
    second.server.stop(0)


def test_close_ends_calls_in_progress(scripted):
    kms, node = scripted(silent)
    with ThreadPoolExecutor() as threads:
        call = threads.submit(kms.rotate_key, "k")
        eventually(lambda: node.requests)
        kms.close()
        assert "closed" in str(call.exception()) and call.exception().outcome_unknown


def test_cancelling_a_call_of_a_lost_connection_spares_the_call_that_reuses_its_id(scripted):
    released = threading.Event()
    kms, node = scripted(lambda _: released.wait() and {"revision": 1})
    with ThreadPoolExecutor() as threads:
        call = threads.submit(kms.get_secret_value, "s", timeout=20)
        eventually(lambda: node.requests)
        channel = kms._pool.nodes[0].channel

        class Lost:
            """Ends while `cancel` waits for the lock."""

            checks = iter([False])
            is_done = property(lambda self: next(self.checks, True))
            id = next(one.id for one in list(channel._connection.streams.values()) if not one.is_watch)

        channel.cancel(Lost())
        released.set()
        assert call.result().revision == 1


def test_cancelled_task_cancels_its_attempt(scripted):
    ended = threading.Event()
    kms, node = scripted(lambda context: silent(context) or ended.set() or {}, cls=twinkeep.AsyncClient)

    async def cancel():
        task = asyncio.create_task(kms.describe_key("k", timeout=600))
        await asyncio.to_thread(eventually, lambda: node.requests)
        task.cancel()

    asyncio.run(cancel())
    eventually(ended.is_set)


def test_dropped_client_leaves_no_threads(scripted):
    before = set(threading.enumerate())
    kms, _ = scripted(responds())
    kms.describe_key("k")
    started = [thread for thread in set(threading.enumerate()) - before if "twinkeep" in thread.name]
    del kms
    gc.collect()
    eventually(lambda: started and not any(thread.is_alive() for thread in started))
