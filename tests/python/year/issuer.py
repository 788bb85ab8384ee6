"""An OpenID Connect issuer that publishes its current and its previous key."""

import base64
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

URL = "https://127.0.0.1:8443"


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    def __init__(self, certificate: str, private_key: str) -> None:
        self.generation = 0
        self.published: list[dict[str, str]] = []
        self.change_key()
        issuer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                discovery = {"issuer": URL, "jwks_uri": f"{URL}/keys"}
                body = json.dumps({"keys": issuer.published} if self.path == "/keys" else discovery)
                self.send_response(200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body.encode())

            def log_message(self, *_: object) -> None:
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 8443), Handler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, private_key)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def change_key(self) -> None:
        self.generation += 1
        self.key = rsa.generate_private_key(65537, 2048)
        modulus = encode(self.key.public_key().public_numbers().n.to_bytes(256))
        public = {"kty": "RSA", "alg": "RS256", "kid": str(self.generation), "n": modulus, "e": "AQAB"}
        self.published = [public, *self.published[:1]]

    def jwt(self, issued: float, expires: float) -> str:
        header = {"alg": "RS256", "typ": "JWT", "kid": str(self.generation)}
        claims = {"iss": URL, "aud": "twinkeep", "sub": "pod", "iat": int(issued), "exp": int(expires)}
        message = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{message}.{encode(self.key.sign(message.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
