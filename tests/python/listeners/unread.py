"""Clients with a valid credential that do not read their responses."""

import base64
import contextlib
import hmac
import json
import threading
import time
import uuid
from urllib.parse import quote

import wire
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from polling import eventually
from wire import CRYPTO, GRPC, HTTPS, KIB, MIB, data, field, frame, headers, literal, shell

STREAMS = range(1, 256, 2)
JSON = "application/json"
# SETTINGS_INITIAL_WINDOW_SIZE of 0: the node can send no body.
NO_WINDOW = b"\0\x04\0\0\0\0"
RANDOM = b"\x08" + wire.varint(64 * KIB)
RANDOM_BATCH = field(1, RANDOM) * 19
JSON_RANDOM_BATCH = json.dumps({"items": [{"lengthBytes": 64 * KIB}] * 19}).encode()


def message(content):
    return b"\0" + len(content).to_bytes(4, "big") + content


def held():
    return wire.metric("call_memory_bytes")


def evicted(limit):
    return wire.metric(f'evicted_connections_total{{limit="{limit}"}}')


def requests(path, body, content_type="application/grpc", fields=None, *, streams=STREAMS, end=True):
    extra = b"".join(literal(name.lower(), value) for name, value in (fields or {}).items())
    return b"".join(
        headers(n, path, content_type, extra=extra) + data(n, body) + (frame(0, n, flags=1) if end else b"")
        for n in streams
    )


def crypto_streams(fields, calls, streams=STREAMS):
    body = b"".join(message(b"\x08" + wire.varint(n + 1) + field(14, RANDOM)) for n in range(calls))
    return requests(f"{CRYPTO}/CryptoStream", body, fields=fields, streams=streams, end=False)


def aws_requests(access_key):
    body = json.dumps({"KeyId": wire.KEY, "Plaintext": base64.b64encode(bytes(4 * KIB)).decode()}).encode()
    content_type = "application/x-amz-json-1.1"
    fields = {"Host": "node", "X-Amz-Target": "TrentService.Encrypt", "Content-Type": content_type}
    request = AWSRequest("POST", "https://node/", fields, body)
    SigV4Auth(access_key, "kms", "us-east-1").add_auth(request)
    signed = {name: value for name, value in request.headers.items() if name[0] in "XA"}
    return requests("/", body, content_type, signed)


def alibaba_request(access_key, stream):
    params = {
        "AccessKeyId": access_key.access_key,
        "Action": "GetSecretValue",
        "SecretName": "large",
        "SignatureMethod": "HMAC-SHA1",
        "SignatureNonce": uuid.uuid4().hex,
        "SignatureVersion": "1.0",
        "Timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "Version": "2016-01-20",
    }
    query = "&".join(f"{name}={quote(value, safe='')}" for name, value in params.items())
    mac = hmac.digest(f"{access_key.secret_key}&".encode(), f"POST&%2F&{quote(query)}".encode(), "sha1")
    path = f"/?{query}&Signature={quote(base64.b64encode(mac), safe='')}"
    return requests(path, b"", "application/x-www-form-urlencoded", streams=[stream])


def wait_for_silence(connection):
    connection.settimeout(0.5)
    with contextlib.suppress(TimeoutError):
        while connection.recv(MIB):
            pass


def on_each_front_end(token, access_key):
    """Each response is charged until its connection closes, and large ones make later calls wait."""
    shell("head -c 65536 /dev/zero | tr '\\0' a | twinkeep secret create large")
    bearer, vault = {"authorization": f"Bearer {token}"}, {"x-vault-token": token}
    tail = requests(
        "/twinkeep.v1.AuditService/TailAudit", message(b"\x18\x01"), fields=bearer, streams=[1, 3]
    )
    for what, address, content, least_mib in [
        ("gRPC", GRPC, requests(f"{CRYPTO}/GenerateRandomBatch", message(RANDOM_BATCH), fields=bearer), 14),
        ("JSON", HTTPS, requests("/v1/GenerateRandomBatch", JSON_RANDOM_BATCH, JSON, bearer), 14),
        ("crypto streams", GRPC, crypto_streams(bearer, 4, STREAMS[:64]), 4),
        ("server streams", GRPC, tail, 2),
        ("Vault", HTTPS, requests("/v1/transit/random/65536", b"{}", JSON, vault), 8),
        # Without their responses, these calls hold 1.1 MiB.
        ("AWS", HTTPS, aws_requests(access_key), 1.5),
        ("Alibaba", HTTPS, b"".join(alibaba_request(access_key, n) for n in STREAMS), 8),
    ]:
        with wire.http2(address, settings=NO_WINDOW) as connection:
            with wire.growth_under(80, f"unread responses of {what}"):
                connection.sendall(content)
                # Each response's headers arrive without a window. 0x88 is the status 200.
                assert next(payload for kind, _, payload in wire.frames(connection) if kind == 1)[0] == 0x88
                eventually(lambda least=least_mib * MIB: held() >= least, 30, interval=0.05)
                if least_mib > 8:
                    wait_for_silence(connection)
            assert held() < 24 * MIB
        eventually(lambda: held() == 0, 60, interval=0.05)
    assert wire.metric("evicted_connections_total") == 0


def inflating(bearer, streams):
    """Returns calls that wait for a state, and that take many times their length when decoded."""
    index = 999999999999
    wait = b"\x78" + wire.varint(index)
    pairs = field(3, b"") * 30_000
    on_stream = message(b"\x08\x01" + field(4, field(1, wire.KEY.encode()) + pairs + wait))
    as_json = {"keyId": wire.KEY, "plaintext": "", "encryptionContext": [{}] * 30_000, "minStateIndex": index}
    as_json = json.dumps(as_json, separators=",:").encode()
    tag_key = "/twinkeep.v1.KeyService/TagKey"
    tags = message(field(1, wire.KEY.encode()) + field(2, b"") * 30_000 + wait)
    return [
        ("gRPC", GRPC, requests(f"{CRYPTO}/Encrypt", message(pairs + wait), fields=bearer, streams=streams)),
        ("management", GRPC, requests(tag_key, tags, fields=bearer, streams=streams)),
        ("stream", GRPC, requests(f"{CRYPTO}/CryptoStream", on_stream, fields=bearer, streams=streams)),
        ("JSON", HTTPS, requests("/v1/Encrypt", as_json, JSON, bearer, streams=streams)),
    ]


def decoded_requests(token):
    """A request is charged what it takes in memory, and a flood of them loses its connections."""
    bearer = {"authorization": f"Bearer {token}"}
    for what, address, content in inflating(bearer, STREAMS[:8]):
        with wire.http2(address) as connection:
            connection.sendall(content)
            print(what)
            eventually(lambda: held() >= 8 * MIB, 8, interval=0.05)
            time.sleep(0.3)
            assert held() >= 8 * MIB, f"{what} calls did not wait"
        eventually(lambda: held() == 0, 60, interval=0.05)
    assert wire.metric("evicted_connections_total") == 0

    _, address, content = inflating(bearer, STREAMS)[0]
    pairs = [(wire.http2(address), content) for _ in range(6)]
    with wire.growth_under(800, "decoded requests"):
        wire.send_all(pairs)
        eventually(lambda: evicted("caller") > 0, 30, interval=0.05)


def greedy_token(name):
    admin = "twinkeep --as admin access"
    shell(f"{admin} grant {name} --role KEY_USER --instance greedy")
    return {"authorization": "Bearer " + shell(f"{admin} create-token {name} -o {name}.t >&2; cat {name}.t")}


def floods(bearer):
    """Returns each way to hold memory: an address, what to send, and on how many connections."""
    authenticate = requests("/v1/GenerateRandom", b'{"lengthBytes":1}', JSON, bearer, streams=[1])
    unread = headers(3, "/v1/Encrypt", JSON, extra=literal("x-twinkeep-min-state-index", "999999999999"))
    waiting = authenticate + unread + headers(5, "/nope", JSON)
    incomplete = b"\0" + (2 * MIB).to_bytes(4, "big") + bytes(200 * KIB)
    return [
        (GRPC, requests(f"{CRYPTO}/GenerateRandomBatch", message(RANDOM_BATCH), fields=bearer), 100),
        (HTTPS, requests("/v1/GenerateRandomBatch", JSON_RANDOM_BATCH, JSON, bearer), 100),
        (GRPC, crypto_streams(bearer, 2000), 8),
        (GRPC, requests(f"{CRYPTO}/Encrypt", incomplete, fields=bearer, end=False), 12),
        # Each frame of one byte keeps a read buffer.
        (HTTPS, waiting + (frame(0, 3, b" ") + data(5, bytes(16 * KIB))) * 1900, 12),
    ]


def beside_a_greedy_tenant(call_as_another_tenant):
    """Two callers of one instance do their worst, within the memory that the sizing page states."""
    shell("twinkeep --as admin instance create greedy")
    kinds = list(zip(floods(greedy_token("first")), floods(greedy_token("second")), strict=True))
    call_as_another_tenant()
    with wire.growth_under(900, "a greedy tenant"):
        for kind in kinds:
            pairs = [
                (wire.http2(address, settings=NO_WINDOW), content)
                for address, content, count in kind
                for _ in range(count)
            ]
            sender = threading.Thread(target=wire.send_all, args=(pairs,))
            sender.start()
            while sender.is_alive():
                call_as_another_tenant()
            for _ in range(3):
                call_as_another_tenant()
            print(
                f"{held() / MIB:.0f} MiB held, {wire.metric('evicted_connections_total')} connections closed"
            )
            assert held() < 400 * MIB
            for connection, _ in pairs:
                connection.close()
            eventually(lambda: held() == 0)
    assert evicted("caller") + evicted("instance") > 0
    stalled_reader_is_closed(kinds[0][0][1])


def stalled_reader_is_closed(content):
    """The client answers pings, so only the deadline for responses can close it."""
    before = evicted("stalled")
    with wire.http2(GRPC, settings=NO_WINDOW) as connection, contextlib.suppress(ConnectionError):
        connection.sendall(content)
        end = time.monotonic() + 300
        for kind, _, payload in wire.frames(connection):
            assert time.monotonic() < end
            if kind == 6:
                connection.sendall(frame(6, 0, payload, flags=1))
    assert evicted("stalled") == before + 1
