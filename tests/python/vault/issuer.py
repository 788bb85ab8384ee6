"""Signs service account JWTs, and answers Vault's TokenReview for them."""

import base64
import contextlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from harness import admin

AUDIENCE, SUBJECT, UID = "vault", "system:serviceaccount:shop:web", "42"


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    """An issuer that the cluster trusts. Its rules name callers that have no access."""

    def __init__(self, name):
        self.url, self.key = f"https://{name}.invalid", rsa.generate_private_key(65537, 2048)
        modulus = encode(self.key.public_key().public_numbers().n.to_bytes(256, "big"))
        Path("jwks.json").write_text(
            json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": modulus, "e": "AQAB"}]})
        )
        trust = f"--issuer {self.url} --audience {AUDIENCE} --jwks-file jwks.json"
        admin(f"access put-jwt-issuer {name} {trust} --kubernetes")

    def jwt(self, seconds=3000):
        now, account = int(time.time()), {"namespace": "shop", "serviceaccount": {"name": "web", "uid": UID}}
        claims = {"iss": self.url, "aud": [AUDIENCE], "sub": SUBJECT, "iat": now, "exp": now + seconds}
        parts = [{"alg": "RS256", "kid": "1"}, claims | {"kubernetes.io": account}]
        message = ".".join(encode(json.dumps(part).encode()) for part in parts)
        return f"{message}.{encode(self.key.sign(message.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


@contextlib.contextmanager
def token_review(jwt):
    """Yields the URL of a stand-in for the Kubernetes API that knows one JWT."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            status = {
                "authenticated": review["spec"]["token"] == jwt,
                "audiences": [AUDIENCE],
                "user": {"username": SUBJECT, "uid": UID},
            }
            self.send_response_only(201)
            self.end_headers()
            self.wfile.write(json.dumps({"status": status}).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
