"""The application of slow_servers.py. Like a Django settings module, it reads a secret at import."""

import json
import os

import twinkeep

kms = twinkeep.Client.from_context(zone=os.environ["ZONE"])
async_kms = twinkeep.AsyncClient.from_context(zone=os.environ["ZONE"])
KEY = kms.get_secret_value("web/key").value.decode()


def work(_=None):
    data = os.urandom(16)
    assert kms.decrypt(kms.encrypt(KEY, data).ciphertext).plaintext == data
    assert kms.get_secret_value("web/key").value.decode() == KEY
    return os.getpid()


def wsgi(_, start_response):
    body = json.dumps(work()).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(scope, _, send):
    if scope["type"] == "http":
        data = os.urandom(16)
        assert (await async_kms.decrypt((await async_kms.encrypt(KEY, data)).ciphertext)).plaintext == data
        body = json.dumps(os.getpid()).encode()
        await send(
            {
                "type": "http.response.start",
                "status": 200,
                "headers": [(b"content-length", b"%d" % len(body))],
            }
        )
        await send({"type": "http.response.body", "body": body})


if __name__ == "__main__":
    import multiprocessing

    # Each task gets a new child, so children are also forked while the zone is down.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        # A child closes sys.stdin, and would wait forever for the lock of a read in its parent.
        while os.read(0, 1):
            print(pool.apply_async(work).get(120), flush=True)
