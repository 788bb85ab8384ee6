"""Random ACL policies are migrated with their roles, and random requests are sent to both systems."""

import collections
import json
import re

from harness import b64, connect, eventually, send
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
# The text `ciphertext` stands for one that the same system has produced.
ROUTES = {
    "transit": [
        *[("POST", "encrypt/{}", {"plaintext": b64(b"hi")})] * 2,
        *[("POST", path, "ciphertext") for path in ["decrypt/{}", "rewrap/{}"]],
        *[("POST", path, INPUT) for path in ["sign/{}", "hmac/{}", "hmac/{}/sha2-512"]],
        ("POST", "verify/{}", INPUT | {"hmac": f"vault:v1:{b64(bytes(32))}"}),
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


def random_policy(rng, requests, template):
    rules = [random_rule(rng, rng.choice(requests)[1], template) for _ in range(rng.randint(3, 8))]
    if rng.random() < 0.3:
        return json.dumps({"path": dict(rules)})
    block = "path {} {{\n{}\n}}\n".format
    return "".join(
        block(json.dumps(path), json.dumps(settings, separators=(",\n", " = "))[1:-1])
        for path, settings in rules
    )


def log_in(admin, role, role_id, namespace=None):
    """Returns a client of the same server with a token of the role, and the login's `auth`."""
    secret_id = write(admin, f"auth/approle/role/{role}/secret-id")["secret_id"]
    client = connect(admin.url, "", namespace=namespace)
    return client, client.auth.approle.login(role_id, secret_id)["auth"]


def is_reported(path, notes):
    """Tells whether the report names a rule that lost access, and that can match the path."""
    for pattern in re.findall(r'path "([^"]*)": (?:denied|left out|loses)', notes):
        regex = re.sub("{{.*?}}", "a", pattern).replace("*", ".*").replace("+", "[^/]*")
        if any(re.fullmatch(regex, path.rstrip("/") + end) for end in ["", "/"]):
            return True
    return False


def differential(pair, rng):
    vault, twinkeep = pair.clients
    ciphertexts = [fill(client) for client in pair.clients]
    vault.sys.enable_auth_method("approle")
    roles, counts = {}, collections.Counter()
    for number in range(ROLES):
        mounts, is_plain = rng.sample(list(MOUNTS), 2), number % 3 > 0
        requests = [random_request(rng, mounts * 9 + list(MOUNTS)) for _ in range(REQUESTS)]
        template = None if is_plain else "{{identity.entity.metadata.team}}"
        policies = {
            f"p{number}-{n}": random_policy(rng, requests, template) for n in range(rng.randint(1, 3))
        }
        for name, text in policies.items():
            vault.sys.create_or_update_policy(name, text)
        write(vault, f"auth/approle/role/r{number}", token_policies=list(policies))
        roles[f"r{number}"] = ("\n".join(policies.values()), requests, is_plain)
    report = migrate(vault, twinkeep, "auth --accept-losses")

    for role, (policies, requests, is_plain) in roles.items():
        role_id = vault.read(f"auth/approle/role/{role}/role-id")["data"]["role_id"]
        (old, auth), (new, _) = log_in(vault, role, role_id), log_in(twinkeep, role, role_id, twinkeep.name)
        write(vault, f"identity/entity/id/{auth['entity_id']}", metadata={"team": "a"})
        notes = report[f"auth/approle/role/{role}"]
        for method, path, body in requests:
            bodies = [own[body] if isinstance(body, tuple) else body for own in ciphertexts]
            expected, actual = send(old, method, path, bodies[0]), send(new, method, path, bodies[1])
            context = f"{policies}\n{notes}\n{method} {path}\nVault:    {expected}\nTwinkeep: {actual}"
            if actual[0] == 403 and expected[0] != 403:
                assert not is_plain and is_reported(path, notes), context
                counts["reported"] += 1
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
