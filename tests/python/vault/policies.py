"""Random ACL policies are migrated with their roles, and random requests are sent to both systems."""

import collections
import contextlib
import json
import re
import ssl
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import unquote

from acl_reference import STRICTER
from harness import CA, as_in_vault, b64, connect, eventually, send
from migration import migrate, write

ROLES, REQUESTS = 24, 150
MOUNTS = {"transit": "transit", "team/keys": "transit", "secret": "kv-v2", "team/kv": "kv-v2", "old": "kv"}
KEYS = {"a": "aes256-gcm96", "ab": "aes256-gcm96", "b": "ed25519"}
SECRETS = ["a", "ab", "a/a", "a/b", "a/b/a", "b/a"]
CAPABILITIES = ["create", "read", "update", "patch", "delete", "list"]
CONSTRAINTS = [
    {"denied_parameters": {"*": []}},
    {"allowed_parameters": {"data": [], "plaintext": []}},
    {"required_parameters": ["data"]},
    {"min_wrapping_ttl": "1s"},
]
INPUT, DATA, VERSIONS = {"input": b64(b"hi")}, {"data": {"a": "b"}}, {"versions": [1]}
HMAC = {"hmac": f"vault:v1:{b64(bytes(32))}"}
TOKEN_TTL = 3600
TOKEN_REQUESTS = [
    ("POST", "auth/token/create", {}),
    ("GET", "auth/token/lookup-self", None),
    ("POST", "auth/token/renew-self", {"increment": 2 * TOKEN_TTL}),
]
SPELLINGS = {
    "a final slash": lambda path: path + "/",
    "two slashes": lambda path: "//".join(path.rsplit("/", 1)),
    "a dot": lambda path: "/./".join(path.rsplit("/", 1)),
    "two dots": lambda path: "/x/../".join(path.rsplit("/", 1)),
    "upper case": lambda path: path[:-1] + path[-1].upper(),
    "an escaped letter": lambda path: f"{path[:-1]}%{ord(path[-1]):x}",
    "an escaped slash": lambda path: "%2F".join(path.rsplit("/", 1)),
    "a space": lambda path: path + "%20",
}
# The text `ciphertext` stands for one that the same system has produced.
ROUTES = {
    "transit": [
        *[("POST", "encrypt/{}", {"plaintext": b64(b"hi")})] * 2,
        *[("POST", path, "ciphertext") for path in ["decrypt/{}", "rewrap/{}"]],
        *[("POST", path, INPUT) for path in ["sign/{}", "sign/{}/sha2-256", "hmac/{}", "hmac/{}/sha2-512"]],
        *[("POST", path, INPUT | HMAC) for path in ["verify/{}", "verify/{}/sha2-256"]],
        *[("POST", path, {}) for path in ["datakey/plaintext/{}", "datakey/wrapped/{}", "random/8"]],
        *[("POST", path, {}) for path in ["keys/{}", "keys/{}/rotate"]],
        ("POST", "keys/{}/config", {"auto_rotate_period": "720h"}),
        *[(method, "keys/{}", None) for method in ["GET", "DELETE"]],
        ("LIST", "keys", None),
    ],
    "kv-v2": [
        *[(method, "data/{}", DATA) for method in ["POST", "POST", "PATCH"]],
        *[(method, "data/{}", None) for method in ["GET", "DELETE"]],
        ("GET", "subkeys/{}", None),
        *[("POST", path, VERSIONS) for path in ["delete/{}", "undelete/{}", "destroy/{}"]],
        *[(method, "metadata/{}", {"max_versions": 5}) for method in ["POST", "PATCH"]],
        *[(method, "metadata/{}", None) for method in ["GET", "LIST", "LIST", "DELETE"]],
        ("LIST", "metadata", None),
    ],
    "kv": [
        *[("POST", "{}", DATA)] * 2,
        *[(method, "{}", None) for method in ["GET", "LIST", "DELETE"]],
        ("LIST", "", None),
    ],
}


def fill(client):
    """Creates the mounts, keys and secrets, and returns a ciphertext by mount and key."""
    ciphertexts = {}
    for mount, engine in MOUNTS.items():
        if mount not in ["transit", "secret"]:
            client.sys.enable_secrets_engine(engine, path=mount)
        for name in [] if engine == "transit" else SECRETS:
            path = f"{mount}/data/{name}" if engine == "kv-v2" else f"{mount}/{name}"
            eventually(lambda path=path: write(client, path, **DATA))
        for name, kind in KEYS.items() if engine == "transit" else []:
            if write(client, f"{mount}/keys/{name}", type=kind)["supports_encryption"]:
                encrypted = write(client, f"{mount}/encrypt/{name}", plaintext=b64(b"hi"))
                ciphertexts[mount, name] = {"ciphertext": encrypted["ciphertext"]}
    return ciphertexts


def random_request(rng, mounts):
    if rng.random() < 0.04:
        return rng.choice(TOKEN_REQUESTS)
    mount = rng.choice(mounts)
    method, route, body = rng.choice(ROUTES[MOUNTS[mount]])
    name = rng.choice([*(KEYS if MOUNTS[mount] == "transit" else SECRETS), f"a{rng.randrange(100)}"])
    if body == "ciphertext":
        name = rng.choice(["a", "ab"])
        body = (mount, name)
    return method, f"{mount}/{route.format(name)}", body


def random_rule(rng, path, template):
    """Returns a rule that is close to a path. With a template, it may be untranslatable."""
    if rng.random() < 0.7:
        path = path[: rng.randint(0, len(path))] + "*"
    elif rng.random() < 0.2:
        path += rng.choice(["/", "/*"])
    segments = ["+" if rng.random() < 0.12 else segment for segment in path.split("/")]
    capabilities = rng.sample(CAPABILITIES, rng.randint(2, 6)) + ["deny"] * (rng.random() < 0.12)
    settings = {"capabilities": capabilities}
    if template:
        segments = [template if one == "a" and rng.random() < 0.6 else one for one in segments]
        settings |= rng.choice(CONSTRAINTS) if rng.random() < 0.15 else {}
    return "/".join(segments), settings


def random_rules(rng, requests, template):
    rules = [random_rule(rng, rng.choice(requests)[1], template) for _ in range(rng.randint(3, 8))]
    # A restriction inside a wildcard, on a folder or on a key's path without its hash.
    narrowed = [path + "/*" for method, path, _ in requests if method == "LIST" and path[-1] != "/"]
    narrowed += [path.rsplit("/", 1)[0] for _, path, _ in requests if "/sha2-" in path]
    for path in rng.sample(narrowed, min(len(narrowed), rng.randint(0, 2))):
        rules.append((path, {"capabilities": [rng.choice(["deny", "deny", "read"])]}))
        rules.append((path.removesuffix("/*").rsplit("/", 1)[0] + "/*", {"capabilities": CAPABILITIES}))
    return list(dict(rules).items())


def merged(rules):
    """Returns the capabilities by pattern, as Vault has them for an entity of the team `a`."""
    result = collections.defaultdict(set)
    for path, settings in rules:
        result[re.sub("{{.*?}}", "a", path).removeprefix("/")].update(settings["capabilities"])
    return {path: set() if "deny" in granted else granted for path, granted in result.items()}


def random_policy(rng, rules):
    if rng.random() < 0.3:
        return json.dumps({"path": dict(rules)})
    block = "path {} {{\n{}\n}}\n".format
    return "".join(
        block(json.dumps(path), json.dumps(settings, separators=(",\n", " = "))[1:-1])
        for path, settings in rules
    )


def send_as_written(client, method, path, body):
    """Sends a path that `requests` would normalize, and returns the status and the response's data."""
    scheme, address = client.url.split("://")
    if scheme == "https":
        connection = HTTPSConnection(address, timeout=120, context=ssl.create_default_context(cafile=CA))
    else:
        connection = HTTPConnection(address, timeout=120)
    with contextlib.closing(connection):
        connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": client.token})
        response = connection.getresponse()
        return response.status, json.load(response)["data"] if response.status == 200 else None


def log_in(admin, role, role_id, namespace=None):
    """Returns a client of the same server with a token of the role, and the login's `auth`."""
    secret_id = write(admin, f"auth/approle/role/{role}/secret-id")["secret_id"]
    client = connect(admin.url, "", namespace=namespace)
    return client, client.auth.approle.login(role_id, secret_id)["auth"]


def is_reported(path, notes):
    """Tells whether the report names a rule that lost access, and that can match the path."""
    for pattern in re.findall(r'path "([^"]*)": (?:denied|left out|loses)', notes):
        regex = re.sub("{{.*?}}", "a", pattern).replace("*", ".*").replace("+", "[^/]*")
        spellings = [path.rstrip("/"), path.rstrip("/") + "/", re.sub("/sha2-...$", "", path)]
        if any(re.fullmatch(regex, one) for one in spellings):
            return True
    return False


def compare_token_request(path, expected, actual, is_plain, context):
    """A token can always look itself up. Where Vault refuses a renewal, Twinkeep does not extend it."""
    if path.endswith("renew-self"):
        allowed = actual[1]["auth"]["lease_duration"] > TOKEN_TTL
    else:
        allowed = actual[0] == 200
    if path.endswith("lookup-self"):
        assert allowed, context
    else:
        assert allowed == (expected[0] == 200) or not (is_plain or allowed), context


def compare_spelling(rng, clients, request, stricter, context):
    """Sends a request that changes nothing in an odd spelling. Returns the outcome to count."""
    method, path, bodies = request
    spelling = rng.choice(list(SPELLINGS))
    path = SPELLINGS[spelling](path)
    # Vault 2.0.1 refuses a list with two final slashes. Twinkeep reads it as the folder's list.
    in_vault = re.sub("/+$", "/", path) if method == "LIST" else path
    expected = send_as_written(clients[0], method, in_vault, bodies[0])
    actual = send_as_written(clients[1], method, path, bodies[1])
    context += f"\nwith {spelling}: {path}\nVault:    {expected}\nTwinkeep: {actual}"
    if actual[0] == 200:
        assert expected[0] == 200, context
        assert method != "LIST" or actual[1]["keys"] == expected[1]["keys"], context
    elif expected[0] == 200:
        reason = stricter(method, unquote(path))
        assert actual[0] in [403, 404] and reason, context
        return reason
    return "odd spellings"


def differential(pair, rng):
    vault, twinkeep = pair.clients
    ciphertexts = [fill(client) for client in pair.clients]
    vault.sys.enable_auth_method("approle")
    roles, counts = {}, collections.Counter()
    for number in range(ROLES):
        mounts, is_plain = rng.sample(list(MOUNTS), 2), number % 3 > 0
        requests = [random_request(rng, mounts * 9 + list(MOUNTS)) for _ in range(REQUESTS)]
        template = None if is_plain else "{{identity.entity.metadata.team}}"
        written = [random_rules(rng, requests, template) for _ in range(rng.randint(1, 3))]
        policies = {f"p{number}-{n}": random_policy(rng, rules) for n, rules in enumerate(written)}
        for name, text in policies.items():
            vault.sys.create_or_update_policy(name, text)
        settings = {"token_ttl": TOKEN_TTL, "token_no_default_policy": rng.random() < 0.3}
        write(vault, f"auth/approle/role/r{number}", token_policies=list(policies), **settings)
        rules = merged(rule for rules in written for rule in rules)
        roles[f"r{number}"] = ("\n".join(policies.values()), rules, requests, is_plain)
    filled = " ".join(f"--allow-access-to {mount}" for mount in MOUNTS)
    report = migrate(vault, twinkeep, f"auth --accept-losses {filled}")

    for role, (policies, rules, requests, is_plain) in roles.items():
        role_id = vault.read(f"auth/approle/role/{role}/role-id")["data"]["role_id"]
        (old, auth), (new, _) = log_in(vault, role, role_id), log_in(twinkeep, role, role_id, twinkeep.name)
        write(vault, f"identity/entity/id/{auth['entity_id']}", metadata={"team": "a"})
        notes = report[f"auth/approle/role/{role}"]

        def stricter(method, path, rules=rules, notes=notes, is_plain=is_plain):
            reasons = (reason for reason, applies in STRICTER.items() if applies(rules, method, path))
            return next(reasons, "reported" if not is_plain and is_reported(path, notes) else None)

        for method, path, body in requests:
            bodies = [own[body] if isinstance(body, tuple) else body for own in ciphertexts]
            expected = send(old, method, path, bodies[0])
            actual = as_in_vault(*send(new, method, path, bodies[1]))
            context = f"{policies}\n{notes}\n{method} {path}\nVault:    {expected}\nTwinkeep: {actual}"
            if path.startswith("auth/"):
                compare_token_request(path, expected, actual, is_plain, context)
                counts["token paths"] += 1
                continue
            changes_nothing = method in ["GET", "LIST"] or re.search("/(decrypt|sign|hmac|verify)/", path)
            if changes_nothing and rng.random() < 0.5:
                counts[compare_spelling(rng, [old, new], (method, path, bodies), stricter, context)] += 1
            reason = stricter(method, path)
            assert actual[0] == 403 or reason in [None, "reported"], f"{reason} is allowed\n{context}"
            if actual[0] == 403 and expected[0] != 403:
                assert reason, context
                counts[reason] += 1
                # Keeps the contents of both systems equal.
                if expected[0] < 300:
                    send(twinkeep, method, path, bodies[1])
                continue
            assert (actual[0] == 403, actual[0] < 300) == (expected[0] == 403, expected[0] < 300), context
            if method == "LIST" and expected[0] == 200:
                assert actual[1]["data"]["keys"] == expected[1]["data"]["keys"], context
            counts["denied" if actual[0] == 403 else "allowed"] += 1
            pair.history.append(f"{method} {path}")
    print(dict(counts))
    assert min(counts["allowed"], counts["denied"]) > ROLES * REQUESTS / 10
    assert all(counts[kind] for kind in [*list(STRICTER)[:2], "token paths", "odd spellings"]), counts
