"""Vault changes at random between runs. Afterwards both systems agree, or the report names the difference."""

import collections
import json
import shlex
import subprocess

from harness import env_of, eventually, send
from migration import MESSAGE, command, write
from migration_problems import follow_remedy

ROUNDS, CHANGES = 15, 14
MOUNTS = {"transit": "transit", "secret": "kv-v2", "team/kv": "kv-v2", "old": "kv"}
NAMES = ["a", "b", "c"]
KEY_FIELDS = ["type", "deletion_allowed", "auto_rotate_period", "min_decryption_version"]
SETTINGS = {"max_versions": [0, 1, 2], "delete_version_after": ["0s", "100h"]}
PROBLEMS = {"FAILED", "NEEDS_CHANGE", "UNSUPPORTED", "PARTIAL"}


def data(client, path, body=None):
    status, reply = send(client, "POST" if body else "GET", path, body)
    assert status in {200, 400, 404}, (path, reply)
    return reply["data"] if status == 200 else {}


def random_setting(rng, choices):
    name = rng.choice(list(choices))
    return {name: rng.choice(choices[name])}


def random_change(rng, vault):
    """Returns a request, which Vault may refuse."""
    mount, name = rng.choice(list(MOUNTS)), rng.choice(NAMES)
    engine, value = MOUNTS[mount], {"text": f"<{rng.random()}>" * rng.choices([1, 5000], [20, 1])[0]}
    if f"{mount}/" not in data(vault, "sys/mounts"):
        return "POST", f"sys/mounts/{mount}", {"type": engine}
    weighted = [
        (0.3, "DELETE", f"sys/mounts/{mount}", None),
        (0.5, "POST", f"sys/mounts/{mount}/tune", {"description": rng.choice(["", *NAMES])}),
    ]
    if engine == "transit":
        key = f"{mount}/keys/{name}"
        if not data(vault, key):
            return "POST", key, {"type": rng.choice(["aes256-gcm96", "ed25519"]), "exportable": True}
        settings = {"deletion_allowed": [True, False], "auto_rotate_period": ["0", "24h", "720h"]}
        settings |= {"min_decryption_version": [1, 2], "min_encryption_version": [0, 2]}
        weighted += [
            (10, "POST", f"{key}/config", random_setting(rng, settings)),
            (3, "POST", f"{key}/rotate", None),
            (1, "DELETE", key, None),
        ]
    elif engine == "kv":
        weighted += [(8, "POST", f"{mount}/{name}", value), (2, "DELETE", f"{mount}/{name}", None)]
    else:
        metadata = f"{mount}/metadata/{name}"
        versions = {"versions": [rng.choice(list(data(vault, metadata).get("versions") or [1]))]}
        settings = SETTINGS | {"custom_metadata": [{"owner": owner} for owner in NAMES]}
        weighted += [
            (8, "POST", f"{mount}/data/{name}", {"data": value}),
            (3, "POST", metadata, random_setting(rng, settings)),
            (0.5, "POST", f"{mount}/config", random_setting(rng, SETTINGS)),
            (0.5, "DELETE", metadata, None),
            *((2, "POST", f"{mount}/{verb}/{name}", versions) for verb in ["delete", "undelete", "destroy"]),
        ]
    return rng.choices(weighted, [one[0] for one in weighted])[0][1:]


def observe_key(client, mount, name):
    key = data(client, f"{mount}/keys/{name}")
    seen = {field: key[field] for field in KEY_FIELDS if key}
    for number in key.get("keys", []):
        body = {"input": MESSAGE, "key_version": int(number)}
        seen[f"version {number}"] = data(client, f"{mount}/hmac/{name}", body)
    return seen


def observe_secret(client, mount, name):
    metadata = data(client, f"{mount}/metadata/{name}")
    if not metadata:
        return {}
    seen = {field: metadata[field] for field in [*SETTINGS, "custom_metadata", "current_version"]}
    seen["created_time"] = metadata["created_time"][:19]
    for number, version in metadata["versions"].items():
        if not version["destroyed"]:
            read = data(client, f"{mount}/data/{name}?version={number}")
            seen[f"version {number}"] = (read["data"], version["deletion_time"][:19]) if read else "deleted"
    return seen


def observe(client):
    """Returns what an application can see, by path and then by the report's name for the property."""
    seen, mounts = collections.defaultdict(dict), data(client, "sys/mounts")
    for mount, engine in MOUNTS.items():
        if f"{mount}/" not in mounts:
            continue
        seen[f"{mount}/"] = data(client, f"{mount}/config") if engine == "kv-v2" else {}
        seen[f"{mount}/"]["description"] = mounts[f"{mount}/"]["description"]
        for name in NAMES:
            path, read = f"{mount}/{name}", observe_key if engine == "transit" else observe_secret
            seen[path] = data(client, path) if engine == "kv" else read(client, mount, name)
    return seen


def run_and_compare(vault, client, flags):
    line = command(client, f"--output json --no-rotate --copy-missing {flags}")
    ran = subprocess.run(shlex.split(line), env=env_of(vault), capture_output=True, text=True, check=False)
    assert ran.stdout, ran.stderr
    items = json.loads(ran.stdout)["items"]
    problems = {path for path, item in items.items() if item["status"] in PROBLEMS}
    assert ran.returncode == bool(problems), items
    source, target = observe(vault), observe(client)
    for path in {*source, *target}:
        one, other, item = source[path], target[path], items.get(path, {"status": None, "notes": []})
        differences = [field for field in {*one, *other} if one.get(field) != other.get(field)]
        evidence = (path, item, differences)
        if path in problems:
            # An application cannot tell that a secret was recreated with the same contents.
            assert differences or "recreated" in item["notes"][0], evidence
        elif path.rpartition("/")[0] + "/" in problems:
            continue
        elif one:
            assert all(field in " ".join(item["notes"]) for field in differences), evidence
        elif other and not path.endswith("/"):
            assert item["status"] == "ONLY_IN_TWINKEEP", evidence
    return items


def differential(pair, rng):
    (vault, client), statuses = pair.clients, collections.Counter()
    for _ in range(ROUNDS):
        for _ in range(CHANGES):
            method, path, body = random_change(rng, vault)
            send(vault, method, path, body)
            pair.history.append(f"{method} {path}")
            if body == {"type": "kv-v2"}:
                eventually(lambda path=path: vault.read(f"{path.removeprefix('sys/mounts/')}/config"))
        flags = ["--accept-losses", "--destroy-removed-versions", "--skip-hidden-versions"]
        items = run_and_compare(vault, client, " ".join(rng.sample(flags, rng.randint(0, 3))))
        statuses.update(item["status"] for item in items.values())
        # A path that stayed in the report would hide its later changes.
        for path, item in items.items():
            notes = " ".join(item["notes"])
            if "`twinkeep " in notes:
                follow_remedy(notes)
            elif "other settings" in notes:
                write(client, f"{path}config", **data(vault, f"{path}config"))
        run_and_compare(vault, client, " ".join(flags))
    print(dict(statuses))
    assert statuses["COPIED"] and statuses["UP_TO_DATE"] and statuses["FAILED"]
