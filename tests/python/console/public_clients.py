"""What oidc-provider-mock lacks for a command line: public clients, device codes and revocation.

A refresh token works once and returns an ID token. Using it again ends the whole sign-in, as at Okta.
A user's claim `lifetime` sets the seconds for which these ID tokens are valid.
"""

import json
import secrets
import threading
import time

from authlib.jose import JsonWebToken
from flask import request
from oidc_provider_mock._app import AuthorizationCodeGrant
from oidc_provider_mock._storage import storage

lock = threading.Lock()
# The user who has entered each code, and the sign-in of each refresh token.
devices, sign_ins = {}, {}


def rotated(sign_in):
    sign_in["token"] = secrets.token_urlsafe()
    sign_ins[sign_in["token"]] = sign_in
    return sign_in["token"]


def tokens(sign_in):
    now, claims = int(time.time()), storage.get_user(sign_in["sub"]).claims
    claims = {**claims, "sub": sign_in["sub"], "iat": now, "exp": now + claims.get("lifetime", 3600)}
    claims |= {"iss": request.host_url.rstrip("/"), "aud": request.form["client_id"]}
    header = {"alg": "RS256", "kid": storage.jwk.as_dict()["kid"]}
    id_token = JsonWebToken(["RS256"]).encode(header, claims, storage.jwk).decode()
    return {
        "token_type": "Bearer",
        "access_token": "-",
        "id_token": id_token,
        "refresh_token": rotated(sign_in),
    }


def grant():
    with lock:
        if code := request.form.get("device_code"):
            return (
                tokens({"sub": devices[code]}) if devices[code] else ({"error": "authorization_pending"}, 400)
            )
        if token := request.form.get("refresh_token"):
            if sign_ins[token].pop("token", None) == token:
                return tokens(sign_ins[token])
            return {"error": "invalid_grant", "error_description": f"{token} is not valid"}, 400
    return None


def start_device():
    code = secrets.token_hex(4)
    devices[f"secret-{code}"] = None
    times = {"expires_in": 300, "interval": 1}
    return {
        "device_code": f"secret-{code}",
        "user_code": code,
        "verification_uri": f"{request.host_url}enter",
        **times,
    }


def enter():
    devices[f"secret-{request.form['code']}"] = request.form["sub"]
    return ""


def revoke():
    sign_ins[request.form["token"]].pop("token", None)
    return ""


def extend(response):
    body = response.get_json(silent=True) or {}
    if request.path == "/.well-known/openid-configuration":
        body["device_authorization_endpoint"] = f"{request.host_url}start_device"
        body["revocation_endpoint"] = f"{request.host_url}revoke"
        response.set_data(json.dumps(body))
    elif "code" in request.form and "refresh_token" in body:
        body["refresh_token"] = rotated({"sub": storage.get_refresh_token(body["refresh_token"]).user_id})
        response.set_data(json.dumps(body))
    return response


def add_to(app):
    AuthorizationCodeGrant.TOKEN_ENDPOINT_AUTH_METHODS = ["client_secret_basic", "none"]
    app.before_request(grant)
    app.after_request(extend)
    for view in start_device, enter, revoke:
        app.post(f"/{view.__name__}")(view)
