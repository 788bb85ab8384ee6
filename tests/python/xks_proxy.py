#!/usr/bin/env python3
"""An XKS proxy written from the specification alone. botocore checks its signatures.

    xks_proxy.py FOLDER HOST:PORT [--mutual-tls]

FOLDER gets certificates at the first start, and holds what a test controls:

    credentials.json   {access key id: secret}
    fault              what key requests get instead of their response
    requests.jsonl     every authenticated request, appended
"""

import base64
import hashlib
import hmac
import json
import os
import re
import ssl
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

FOLDER = Path(sys.argv[1])
ROUTE = re.compile(r"/tenant/kms/xks/v1/(?:health|keys/([\w.-]+)/(metadata|encrypt|decrypt))")
AUTHORIZATION = re.compile(
    r"AWS4-HMAC-SHA256 Credential=(\w+)/\d+/([\w-]+)/kms-xks-proxy/aws4_request, ?"
    r"SignedHeaders=([\w;-]+), ?Signature=(\w+)"
)
METADATA = b"key_version=1"
STATUS = {
    "ValidationException": 400,
    "InvalidStateException": 400,
    "InvalidCiphertextException": 400,
    "InvalidKeyUsageException": 400,
    "AuthenticationFailedException": 401,
    "AccessDeniedException": 403,
    "KeyNotFoundException": 404,
    "InvalidUriPathException": 404,
    "ThrottlingException": 429,
    "InternalException": 500,
    "UnsupportedOperationException": 501,
    "DependencyTimeoutException": 503,
}


class RefusalError(Exception):
    pass


def encode(data):
    return base64.b64encode(data).decode()


def health():
    return {
        "xksProxyFleetSize": 1,
        "xksProxyVendor": "Python",
        "xksProxyModel": "test",
        "ekmVendor": "pyca",
        "ekmFleetDetails": [{"id": "1", "model": "test", "healthStatus": "ACTIVE"}],
    }


def use_key(key, action, request):
    if key == "absent":
        raise RefusalError("KeyNotFoundException")
    if action == "metadata":
        return {
            "keySpec": "RSA_2048" if key == "rsa" else "AES_256",
            "keyUsage": ["ENCRYPT"] if key == "one-way" else ["DECRYPT", "ENCRYPT", "WRAP"],
            "keyStatus": "DISABLED" if key == "disabled" else "ENABLED",
        }

    def field(name):
        return base64.b64decode(request.get(name, ""), validate=True)

    if request["encryptionAlgorithm"] != "AES_GCM":
        raise RefusalError("ValidationException")
    cipher = AESGCM(hashlib.sha256(key.encode()).digest())
    aad = field("additionalAuthenticatedData")
    metadata = METADATA if action == "encrypt" else field("ciphertextMetadata")
    bound = len(aad).to_bytes(2, "big") + aad + bytes([len(metadata)]) + metadata
    if action == "decrypt":
        sealed = field("ciphertext") + field("authenticationTag")
        try:
            plaintext = cipher.decrypt(field("initializationVector"), sealed, bound)
        except InvalidTag as error:
            raise RefusalError("InvalidCiphertextException") from error
        return {"plaintext": encode(plaintext)}
    iv = os.urandom(16)
    sealed = cipher.encrypt(iv, field("plaintext"), bound)
    integrity = hashlib.sha256(aad + metadata + iv + sealed).digest()
    return {
        "ciphertext": encode(sealed[:-16]),
        "authenticationTag": encode(sealed[-16:]),
        "initializationVector": encode(iv),
        "ciphertextMetadata": encode(metadata),
        "ciphertextDataIntegrityValue": encode(integrity),
        "fieldOfALaterVersion": True,
    }


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def setup(self):
        if (FOLDER / "fault").read_text() == "slow-handshake":
            time.sleep(0.6)
        super().setup()

    def log_message(self, *_):
        pass

    def send(self, status, body, headers=()):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in (("Content-Length", len(data)), *headers):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def authenticate(self, body):
        claim = AUTHORIZATION.fullmatch(self.headers.get("Authorization", ""))
        secret = claim and json.loads((FOLDER / "credentials.json").read_text()).get(claim[1])
        if not secret:
            raise RefusalError("AuthenticationFailedException")
        headers = {name: self.headers[name] for name in claim[3].split(";")}
        request = AWSRequest("POST", f"https://{headers['host']}{self.path}", headers, body)
        request.context["timestamp"] = headers["x-amz-date"]
        signer = SigV4Auth(Credentials(claim[1], secret), "kms-xks-proxy", claim[2])
        text = signer.string_to_sign(request, signer.canonical_request(request))
        if not hmac.compare_digest(signer.signature(text, request), claim[4]):
            raise RefusalError("AuthenticationFailedException")

    def respond(self, body):
        self.authenticate(body)
        route = ROUTE.fullmatch(self.path)
        request = json.loads(body)
        with (FOLDER / "requests.jsonl").open("a") as log:
            log.write(json.dumps({"path": self.path, **request}) + "\n")
        if not route:
            raise RefusalError("InvalidUriPathException")
        if not route[1]:
            return self.send(200, health())
        fault = (FOLDER / "fault").read_text()
        if fault in STATUS:
            raise RefusalError(fault)
        response = use_key(route[1], route[2], request)
        if fault == "slow":
            time.sleep(5)
        if fault == "redirect":
            return self.send(307, b"", [("Location", "/redirected")])
        if fault == "not-http":
            self.close_connection = True
            return self.wfile.write(b"SSH-2.0-test\r\n\r\n")
        changes = {
            "oversized": {"padding": "x" * (1 << 20)},
            "wrong-integrity": {"ciphertextDataIntegrityValue": encode(bytes(32))},
            "no-integrity": {"ciphertextDataIntegrityValue": None},
            "wrong-length": {"authenticationTag": encode(bytes(8)), "plaintext": encode(bytes(8))},
        }
        if fault == "malformed":
            return self.send(200, b"<html>")
        return self.send(200, response | changes.get(fault, {}))

    def do_POST(self):
        try:
            self.respond(self.rfile.read(int(self.headers["Content-Length"])))
        except RefusalError as refusal:
            name = refusal.args[0]
            self.send(STATUS[name], {"errorName": name, "errorMessage": "no\x1b[2J\nway"})


def create_certificate(name, *options):
    command = ["openssl", "req", "-x509", "-nodes", "-subj", f"/CN={name}", "-days", "2"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-keyout", f"{name}.key", "-out", f"{name}.pem", *options]
    subprocess.run(command, cwd=FOLDER, check=True, capture_output=True)


def main():
    if not (FOLDER / "ca.pem").exists():
        create_certificate("ca")
        for name in ("server", "client"):
            names = "subjectAltName=IP:127.0.0.1"
            leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", names]
            create_certificate(name, "-CA", "ca.pem", "-CAkey", "ca.key", *leaf)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(FOLDER / "server.pem", FOLDER / "server.key")
    if "--mutual-tls" in sys.argv:
        # The oldest version that the specification allows.
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(FOLDER / "ca.pem")
    host, port = sys.argv[2].split(":")
    ThreadingHTTPServer.request_queue_size = 256
    server = ThreadingHTTPServer((host, int(port)), Handler)
    server.handle_error = lambda *_: None
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    print("ready", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
