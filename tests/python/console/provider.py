"""Serve oidc-provider-mock over TLS: python provider.py IP:PORT CERTIFICATE KEY."""

import sys
from urllib.parse import parse_qs, urlsplit

import oidc_provider_mock
import public_clients
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from flask import request

app = oidc_provider_mock.app(require_client_registration=True, require_nonce=True)
# The provider ignores PKCE, so these hooks enforce it.
challenges = {}


@app.after_request
def remember_challenge(response):
    for code in parse_qs(urlsplit(response.location or "").query).get("code", []):
        assert request.args["code_challenge_method"] == "S256"
        challenges[code] = request.args["code_challenge"]
    # Its pages would load a style sheet from the internet.
    response.headers["Content-Security-Policy"] = "default-src 'none'"
    return response


@app.before_request
def check_verifier():
    if request.path != "/oauth2/token" or request.form["grant_type"] != "authorization_code":
        return None
    is_right = create_s256_code_challenge(request.form["code_verifier"]) == challenges[request.form["code"]]
    return None if is_right else ({"error": "invalid_grant"}, 400)


public_clients.add_to(app)
host, port = sys.argv[1].split(":")
app.run(host, int(port), debug=False, ssl_context=tuple(sys.argv[2:]))
