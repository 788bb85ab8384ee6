"""Runs the named checks of the listeners' limits in the folder of a one-node cluster."""

import base64
import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import unread
import wire
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from polling import eventually
from wire import CRYPTO, GRPC, HTTPS, KEY, KIB, MIB, NODE, data, field, frame, headers, shell

CONNECTIONS = 200
STREAMS = range(1, 256, 2)
# The prefix and first 60 KiB of a message of 2 MiB. Every HTTP/2 stream window takes that much.
INCOMPLETE = b"\0" + (2 * MIB).to_bytes(4, "big") + bytes(60 * KIB)
BATCH = field(1, wire.encrypt_request(60 * KIB)) * 16
JSON_ITEM = {"keyId": KEY, "plaintext": base64.b64encode(bytes(60 * KIB)).decode()}
JSON_BATCH = json.dumps({"items": [JSON_ITEM] * 16}).encode()
JSON, AWS_JSON = "application/json", "application/x-amz-json-1.1"
# The node waits for this state, and leaves the body unread.
UNREAD = wire.literal("x-twinkeep-min-state-index", "999999999999")


def new_token():
    return shell(
        "rm -f app.token; twinkeep --as admin access create-token app -o app.token >&2; cat app.token"
    )


def post(connection, path, body, fields):
    with contextlib.closing(http.client.HTTPConnection("localhost")) as client:
        client.sock = connection
        client.request("POST", path, body, fields)
        response = client.getresponse()
        content = response.read()
        assert response.status == 200, content
        return content


def post_batch(connection, token):
    fields = {"Authorization": f"Bearer {token}", "Content-Type": JSON}
    assert post(connection, "/v1/EncryptBatch", JSON_BATCH, fields).count(b'"ciphertext"') == 16


def call_all(calls):
    """Starts all calls at once. Like any client, it repeats those that a busy machine sheds."""
    for rpc, request, call in [(rpc, request, rpc.future(request, timeout=60)) for rpc, request in calls]:
        while call.exception() and "not started within" in call.details():
            print("a call was shed")
            call = rpc.future(request, timeout=60)
        call.result()


def log_in_many_times(path, login):
    """Overlaps logins on a new connection."""
    streams, body = STREAMS[:16], json.dumps(login).encode()
    with wire.http2(HTTPS) as connection:
        # Only the first login is complete before all have started.
        first, *others = (frame(0, stream, body, flags=1) for stream in streams)
        starts = [headers(stream, path, JSON) for stream in streams]
        connection.sendall(b"".join([starts[0], first, *starts[1:], *others]))
        responses = (payload for kind, _, payload in wire.frames(connection) if kind == 1)
        # This byte is the status 200, from HPACK's static table.
        assert [next(responses)[0] for _ in streams] == [0x88] * len(streams)


def call_with_each_credential(token, access_key, login):
    """Makes small and large calls, each kind on a new connection."""
    for credential in (None, token):
        with wire.channel(credential) as channel:
            encrypt, batch = (channel.unary_unary(f"{CRYPTO}/{rpc}") for rpc in ("Encrypt", "EncryptBatch"))
            call_all([(batch, BATCH)] + [(encrypt, wire.encrypt_request())] * 20)
    post_batch(wire.tls(HTTPS, "http/1.1"), token)
    for padding in (0, 300 * KIB):
        body = b'{"NumberOfBytes":8}' + b" " * padding
        post(wire.tls(HTTPS, "http/1.1"), "/", body, signed(access_key, body))
    log_in_many_times("/v1/Login", {"mount": "approle", **login})
    log_in_many_times("/v1/auth/approle/login", login)


def incomplete_grpc():
    """Returns what each kind of sender leaves incomplete at the gRPC port."""
    encrypt, check = f"{CRYPTO}/Encrypt", "/grpc.health.v1.Health/Check"
    return [
        b"".join(headers(stream, encrypt) + data(stream, INCOMPLETE) for stream in STREAMS[:64]),
        b"".join(headers(stream, check) + data(stream, INCOMPLETE) for stream in STREAMS[:2]),
        b"".join(headers(stream, encrypt) for stream in STREAMS),
        # Each of these bytes is a whole header field, from HPACK's static table.
        b"".join(headers(stream, encrypt, extra=b"\x90" * 500) for stream in STREAMS),
    ]


def incomplete_https():
    return [
        b"".join(headers(stream, "/v1/Login", JSON) + data(stream, bytes(31 * KIB)) for stream in STREAMS),
        b"".join(headers(stream, "/", JSON) + data(stream, bytes(60 * KIB)) for stream in STREAMS[:16]),
        b"".join(headers(stream, "/", JSON) for stream in STREAMS),
        b"".join(headers(stream, "/v1/Login", JSON, extra=b"\x90" * 1000) for stream in STREAMS),
        headers(1, "/v1/Login", JSON, extra=UNREAD) + frame(0, 1, b" ") * 7000,
        headers(1, "/", JSON, extra=wire.literal("x-amz-target", "TrentService.Encrypt"))
        + data(1, bytes(60 * KIB)),
    ]


def signed(access_key, body):
    fields = {"X-Amz-Target": "TrentService.GenerateRandom", "Content-Type": AWS_JSON}
    request = AWSRequest("POST", "https://node/", {"Host": "node", **fields}, body)
    SigV4Auth(access_key, "kms", "us-east-1").add_auth(request)
    return dict(request.headers)


def large_first_calls_beside_a_flood_that_names_their_access_key():
    access_key, _ = new_access_key_and_login()
    body = b'{"NumberOfBytes":8}' + b" " * (100 * KIB)
    fields = signed(access_key, body)
    extra = b"".join(wire.literal(name.lower(), fields[name]) for name in fields if name[0] in "XA")
    start = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    stalled = f"POST / HTTP/1.1\r\n{start}Content-Length: 300000\r\n\r\n".encode() + bytes(200_000)
    flood = [(wire.tls(HTTPS, "http/1.1"), stalled) for _ in range(16)]
    wire.send_all(flood)
    # No request is complete before 6 MiB have arrived.
    streams = STREAMS[:64]
    with wire.http2(HTTPS) as connection:
        connection.sendall(b"".join(headers(n, "/", AWS_JSON, extra=extra) + data(n, body) for n in streams))
        connection.sendall(b"".join(frame(0, n, flags=1) for n in streams))
        responses = (payload for kind, _, payload in wire.frames(connection) if kind == 1)
        assert [next(responses)[0] for _ in streams] == [0x88] * len(streams)


def small_frames():
    """Each takes a slot in h2's queue, and keeps the buffer that it was read into."""
    waiting, refused = headers(1, "/v1/Login", JSON, extra=UNREAD), headers(3, "/nope", JSON)
    grpc_call = headers(1, f"{CRYPTO}/Encrypt") + data(1, INCOMPLETE[:5])
    byte = frame(0, 1, b" ")
    for what, address, content in [
        ("between drained frames", HTTPS, waiting + refused + (byte + data(3, bytes(16 * KIB))) * 250),
        ("over HTTPS", HTTPS, waiting + byte * 7000),
        ("over gRPC", GRPC, grpc_call + byte * 7000),
    ]:
        # The first kind keeps 4 MiB for each connection, unless the node closes it.
        with wire.growth_under(144, f"50 connections with frames of one byte {what}"):
            pairs = [(wire.http2(address), content) for _ in range(50)]
            wire.send_all(pairs)
            time.sleep(1)


def new_access_key_and_login():
    created = shell("twinkeep --as admin access create-access-key app --out app.secret --output json")
    access_key = Credentials(json.loads(created)["access_key"]["access_key_id"], shell("cat app.secret"))
    role = "approle/app --instance main"
    created = shell(f"twinkeep --as admin access login-role put {role} --caller app --output json")
    shell(f"twinkeep --as admin access secret-id create {role} -o secret-id")
    return access_key, {"role_id": json.loads(created)["role_id"], "secret_id": shell("cat secret-id")}


def senders_without_a_credential():
    token, (access_key, login) = new_token(), new_access_key_and_login()
    call_with_each_credential(token, access_key, login)
    with wire.growth_under(256, f"{CONNECTIONS} connections without a credential on each port"):
        pairs = []
        for address, contents in ((GRPC, incomplete_grpc()), (HTTPS, incomplete_https())):
            pairs += [
                (wire.http2(address), contents[number % len(contents)]) for number in range(CONNECTIONS)
            ]
        # The peer port needs a certificate, so the incomplete message is a TLS handshake record.
        pairs += [(wire.tcp(wire.PEER), b"\x16\x03\x01\x40\x00" + bytes(16_000)) for _ in range(CONNECTIONS)]
        wire.send_all(pairs)
        for _ in range(3):
            call_with_each_credential(token, access_key, login)
            time.sleep(1)
    assert wire.metric('evicted_connections_total{limit="unauthenticated"}') > 0


def post_together(path, body, count):
    """Sends all headers before any body on a new connection, and expects 200 for each request."""
    streams = STREAMS[:count]
    with wire.http2(HTTPS) as connection:
        connection.settimeout(5)
        connection.sendall(b"".join(headers(stream, path, JSON) for stream in streams))
        connection.sendall(b"".join(frame(0, stream, body, flags=1) for stream in streams))
        responses = (payload for kind, _, payload in wire.frames(connection) if kind == 1)
        assert [next(responses)[0] for _ in streams] == [0x88] * count


def logins_beside_stalled_uploads():
    _, login = new_access_key_and_login()
    head = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 300000\r\n\r\n"
    pairs = [(wire.tls(HTTPS, "http/1.1"), head + bytes(200_000)) for _ in range(2)]
    wire.send_all(pairs)
    time.sleep(0.5)
    post_together("/v1/auth/approle/login", json.dumps(login).encode(), 40)


def large_calls_with_an_invalid_token():
    token = shell("twinkeep --as admin access create-token app --ttl 1s -o old.token >&2; cat old.token")
    time.sleep(2)
    with wire.channel(token) as channel:
        encrypt = channel.unary_unary(f"{CRYPTO}/Encrypt")
        for count, size in ((4, 1500 * KIB), (100, 64 * KIB)):
            calls = [encrypt.future(wire.encrypt_request(size), timeout=60) for _ in range(count)]
            assert {call.code() for call in calls} == {grpc.StatusCode.UNAUTHENTICATED}
    # Each body fits into its stream's window.
    streams, bearer = STREAMS[:60], wire.literal("authorization", f"Bearer {token}")
    with wire.http2(HTTPS) as connection:
        connection.sendall(b"".join(headers(n, "/v1/Encrypt", JSON, extra=bearer) for n in streams))
        connection.sendall(b"".join(data(n, bytes(100 * KIB)) for n in streams))
        connection.sendall(b"".join(frame(0, n, flags=1) for n in streams))
        bodies = (payload for kind, _, payload in wire.frames(connection) if kind == 0 and payload)
        assert all(b"CREDENTIAL_EXPIRED" in next(bodies) for _ in streams)


def unread_responses():
    unread.on_each_front_end(new_token(), new_access_key_and_login()[0])


def decoded_requests():
    unread.decoded_requests(new_token())


def greedy_tenant():
    token, (access_key, login) = new_token(), new_access_key_and_login()
    unread.beside_a_greedy_tenant(lambda: call_with_each_credential(token, access_key, login))


def health_checks_beside_a_watch():
    credentials = grpc.ssl_channel_credentials(Path(wire.ROOT).read_bytes())
    with grpc.secure_channel(GRPC, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=60)
        next(watch)
        for _ in range(1500):
            channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=15)
        assert watch.is_active()


def many_large_calls():
    """Together they exceed a connection's share, and their chunks are interleaved."""
    with wire.channel() as channel, wire.growth_under(96, "128 calls of 2 MiB on a connection"):
        # Decoding skips the unknown field.
        request = wire.encrypt_request() + field(14, bytes(2 * MIB - KIB))
        call_all([(channel.unary_unary(f"{CRYPTO}/Encrypt"), request)] * len(STREAMS))


def queued_signatures():
    count = int(os.environ["SIGNATURES"])
    key = json.loads(shell("twinkeep key create --spec RSA_2048 --usage SIGN_VERIFY --output json"))["key"]
    sign = field(9, field(1, key["key_id"].encode()) + field(2, bytes(32)) + b"\x20\x08")
    with wire.channel() as channel:
        stream = channel.stream_stream(f"{CRYPTO}/CryptoStream")
        responses = stream(
            (b"\x08" + wire.varint(number) + sign for number in range(1, count + 1)), timeout=400
        )
        sizes = [len(response) for response in responses]
    signatures = sum(size > 256 for size in sizes)
    print(f"{signatures} signatures in {len(sizes)} responses")
    assert signatures == count


@contextlib.contextmanager
def paused():
    os.kill(NODE["process"], signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(NODE["process"], signal.SIGCONT)


def calls_that_expire_during_a_pause():
    with wire.channel() as channel:
        encrypt, request = channel.unary_unary(f"{CRYPTO}/Encrypt"), wire.encrypt_request()
        encrypt(request, timeout=60)
        with paused():
            patient = encrypt.future(request, timeout=60)
            for _ in range(3):
                calls = [encrypt.future(request, timeout=0.3) for _ in STREAMS]
                assert all(call.code() == grpc.StatusCode.DEADLINE_EXCEEDED for call in calls)
        assert not patient.exception() or "not started within" in patient.details(), patient.details()


def requests_that_are_reset_during_a_pause():
    for address in (GRPC, HTTPS):
        with wire.http2(address, "callers/app") as connection:
            with paused():
                cancel = (8).to_bytes(4, "big")
                connection.sendall(
                    b"".join(headers(n, "/healthz") + frame(3, n, cancel) for n in range(1, 1001, 2))
                )
                connection.sendall(headers(1001, "/healthz", flags=5))
            kind, _, payload = next(
                one for one in wire.frames(connection) if one[0] == 7 or one[:2] == (1, 1001)
            )
            assert kind == 1, payload


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, **options) as child:
        try:
            yield child
        finally:
            child.kill()


def agent_config():
    Path("agent.toml").write_text(
        f'[cluster]\nendpoints = [{{ zone = "a", address = "{GRPC}" }}]\nroot = "{wire.ROOT}"\n'
        f'[proxy]\nlisten = "127.0.0.1:8200"\nnode-port = {HTTPS.rsplit(":", 1)[1]}\n'
    )
    return "agent.toml"


def agent_connection():
    return eventually(lambda: wire.tcp("127.0.0.1:8200"), 30, errors=OSError)


def agent_with_senders_without_a_credential():
    token = new_token()
    with running("twinkeep", "agent", agent_config()) as agent:
        post_batch(agent_connection(), token)
        with wire.growth_under(32, f"the agent with {CONNECTIONS} incomplete bodies", agent.pid):
            head = b"POST /v1/Login HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % (2 * MIB)
            pairs = [(agent_connection(), head + bytes(256 * KIB)) for _ in range(CONNECTIONS)]
            wire.send_all(pairs)
            with ThreadPoolExecutor() as pool:
                list(pool.map(lambda _: post_batch(agent_connection(), token), range(4)))


@contextlib.contextmanager
def full_pipe():
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):
        while os.write(writer, b"\n" * 4096):
            pass
    os.set_blocking(writer, True)
    yield writer
    os.close(reader)
    os.close(writer)


def agent_with_a_blocked_log():
    token = new_token()
    with full_pipe() as log, running("twinkeep", "agent", agent_config(), stderr=log) as agent:
        post_batch(agent_connection(), token)
        agent.terminate()
        assert agent.wait(30) == 0


def node_with_a_blocked_log():
    """Leaves the node stopped."""
    shell("twinkeep dev down")
    with full_pipe() as log, running("twinkeepd", "run", "--config", "a1/twinkeepd.toml", stderr=log) as node:
        create = "twinkeep --timeout 5 key create 2>/dev/null"
        for _ in range(2):
            eventually(lambda: shell(create), 40, errors=subprocess.CalledProcessError)
            node.send_signal(signal.SIGHUP)
        node.terminate()
        assert node.wait(60) == 0


for name in sys.argv[1:]:
    globals()[name]()
