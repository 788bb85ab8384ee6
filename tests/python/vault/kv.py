"""KV version 2 through hvac, and against a real Vault."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import admin, b64, cli, connect, eventually, fails, has, send, sign_in, urls
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

# The guide lists these differences.
IGNORED = {"created_by", "deleted_by", "last_updated_by", "mount_type", "oldest_version"}


def read(client, path, **params):
    return client.secrets.kv.v2.read_secret_version(path, raise_on_deleted_version=False, **params)["data"]


def native(client, line):
    return json.loads(cli(f"--token-file {client.name}.token secret {line}"))


def check_versions(client):
    kv = client.secrets.kv.v2
    data = {"text": 'é"\n<b>', "big": 2**70 + 1, "nested": {"list": [None, 1.5]}}
    has(kv.create_or_update_secret("app/db", data, cas=0)["data"], version=1, deletion_time="")
    for path, cas in [("app/db", 0), ("app/db", 2), ("app/none", 1)]:
        assert "did not match" in fails(InvalidRequest, kv.create_or_update_secret, path, {}, cas=cas)
    kv.patch("app/db", {"more": "x"})
    has(read(client, "app/db"), data=data | {"more": "x"})
    kv.delete_latest_version_of_secret("app/db")
    assert has(read(client, "app/db"), data=None)["metadata"]["deletion_time"]
    has(read(client, "app/db", version=1), data=data)
    kv.destroy_secret_versions("app/db", [1, 9])
    assert "not undeleted: 1" in fails(InvalidRequest, kv.undelete_secret_versions, "app/db", [1, 2])
    assert '"destroyed":true' in fails(InvalidPath, read, client, "app/db", version=1)
    has(read(client, "app/db")["data"], more="x")
    has(kv.list_secrets("app")["data"], keys=["db"])
    kv.delete_metadata_and_all_versions("app/db")
    fails(InvalidPath, kv.read_secret_metadata, "app/db")
    fails(InvalidPath, kv.list_secrets, "app")


def check_metadata_comes_first(client):
    kv, notes = client.secrets.kv.v2, {"managed-by": "ops, <b>team</b>"}
    kv.update_metadata(
        "first", max_versions=1, cas_required=True, delete_version_after="90m", custom_metadata=notes
    )
    has(kv.read_secret_metadata("first")["data"], versions={}, delete_version_after="1h30m0s")
    fails(InvalidPath, read, client, "first")
    assert "required" in fails(InvalidRequest, kv.create_or_update_secret, "first", {})
    for cas in range(2):
        kv.create_or_update_secret("first", {}, cas=cas)
    assert send(client, "PATCH", "secret/data/first", {"data": {}})[0] == 400
    assert has(read(client, "first")["metadata"], custom_metadata=notes)["deletion_time"]
    has(kv.read_secret_metadata("first")["data"], current_version=2, oldest_version=2)


def check_mounts_stay_apart(client):
    kv, team = client.secrets.kv.v2, {"mount_point": "team/kv"}
    client.sys.enable_secrets_engine("kv", "team/kv", options={"version": "2"})
    kv.configure(max_versions=50, cas_required=True, **team)
    has(kv.read_configuration(**team)["data"], max_versions=50, cas_required=True)
    has(kv.read_configuration()["data"], max_versions=0, cas_required=False)
    fails(InvalidRequest, kv.create_or_update_secret, "same", {}, **team)
    kv.create_or_update_secret("same", {"in": "team"}, cas=0, **team)
    kv.create_or_update_secret("same", {"in": "secret"})
    has(read(client, "same", **team), data={"in": "team"})
    has(kv.list_secrets("", **team)["data"], keys=["same"])
    assert "@team/" not in kv.list_secrets("")["data"]["keys"]
    fails(InvalidPath, read, client, "@team/kv/same")
    fails(InvalidRequest, kv.delete_metadata_and_all_versions, "@team/kv/same")
    assert json.loads(native(client, "get @team/kv/same")["value"]) == {"in": "team"}


def check_removed_mount_configures_no_other(client):
    def mount(path):
        client.sys.enable_secrets_engine("kv", path, options={"version": "2"})

    mount("old/db")
    client.secrets.kv.v2.configure(max_versions=1, mount_point="old/db")
    client.sys.disable_secrets_engine("old/db")
    for path in ["old", "old/db/inner"]:
        assert "secret defaults" in fails(InvalidRequest, mount, path)
    native(client, f"defaults {client.name} --mount old/db --max-versions 0")
    mount("old")


def check_native_secrets(client):
    native(client, "create shared --no-value")
    values = {
        b"plain\n": {"value": "plain\n"},
        b"\xff\x00": {"value_base64": b64(b"\xff\x00")},
        b'\xef\xbb\xbf{"a": 1}\r\n': {"a": 1},
    }
    for number, (value, data) in enumerate(values.items(), 1):
        Path("value").write_bytes(value)
        native(client, f"put shared --file value --version-id own-{number}")
        has(read(client, "shared", version=number), data=data)
    native(client, "stage shared ACSCurrent --version-id own-1")
    has(client.secrets.kv.v2.create_or_update_secret("shared", {}, cas=1)["data"], version=4)
    native(client, "delete shared")
    eventually(lambda: fails(InvalidPath, read, client, "shared"))
    assert "restore" in fails(InvalidRequest, client.secrets.kv.v2.create_or_update_secret, "shared", {})


def check_permissions(client):
    client.secrets.kv.v2.create_or_update_secret("hidden", {})
    actions = ["kms:CreateSecret", "kms:GetSecretValue", "kms:UpdateSecretVersionStage"]
    statement = {"Effect": "Allow", "Action": actions, "Resource": "secret/own/*"}
    Path("policy.json").write_text(json.dumps({"Statement": [statement]}))
    admin(f"access put-policy --caller kv-app --instance {client.name} --name own --file policy.json")
    app = sign_in("kv-app")
    kv = app.secrets.kv.v2
    kv.create_or_update_secret("own/a", {"a": 1})
    fails(Forbidden, kv.create_or_update_secret, "own/a", {"a": 2})
    fails(Forbidden, kv.destroy_secret_versions, "own/a", [1])
    fails(Forbidden, kv.configure, max_versions=1)
    kv.delete_secret_versions("own/a", [1])
    has(read(app, "own/a"), data=None)
    for path in ["hidden", "missing"]:
        fails(Forbidden, read, app, path)
        fails(Forbidden, kv.delete_latest_version_of_secret, path)


def check_concurrent_writers(client):
    writers = [connect(url, client.token) for url in [*urls().values()] * 3]

    def statuses(method, path, **options):
        def write(index):
            body = {"data": {f"{method}{index}": 1}, "options": options}
            return send(writers[index], method, f"secret/data/{path}", body)[0]

        with ThreadPoolExecutor(len(writers)) as pool:
            return sorted(pool.map(write, range(len(writers))))

    assert statuses("PUT", "once", cas=0) == [200] + [400] * (len(writers) - 1)
    assert set(statuses("PUT", "all") + statuses("PATCH", "all")) == {200}
    assert len(read(client, "all", version=2 * len(writers))["data"]) == 1 + len(writers)


def check_bad_input(client):
    for path, body, words in [
        ("data/bad", {"password": "canary"}, "[password]"),
        ("data/bad", {}, "no data"),
        ("data/bad", {"data": "canary"}, "JSON object"),
        ("data/bad", {"data": {"a": "canary" * 11_000}}, "65536"),
        ("data/bad", {"data": {}, "options": {"cas": "x"}}, "cas"),
        ("data/a;b", {"data": {}}, "letters"),
        ("data/bad/", {"data": {}}, "end in"),
        ("metadata/bad", {"max_versions": 257}, "256"),
        ("metadata/bad", {"custom_metadata": {"a": "\n"}}, "control"),
        ("destroy/bad", {"versions": ["all"]}, "versions"),
    ]:
        status, reply = send(client, "PUT", f"secret/{path}", body)
        assert status == 400 and words in reply["errors"][0] and "canary" not in str(reply), (path, reply)
    fails(InvalidPath, client.secrets.kv.v2.read_secret_metadata, "bad")


def some(rng, **choices):
    return {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.5}


def random_data(rng, depth=2):
    values = ["x", "é\n", "", 7, True, None, [1, "a"], *([random_data(rng, depth - 1)] * 3 if depth else [])]
    return some(rng, a=values, b=values, c=values)


def random_request(rng, path, current):
    version = rng.choice([current, current, str(current), rng.randint(-1, current + 1)])
    write = {"data": random_data(rng)} | some(rng, options=[{}, {"cas": version}, {"cas": version}])
    settings = some(
        rng,
        max_versions=[0, 1, 3, "12", None],
        cas_required=[True, False, False, "false", None],
        delete_version_after=["0s", "90m", 86400],
    )
    notes = [None, *[some(rng, x=["a, b", "é"], y=["c", "d", None])] * 3]
    metadata = settings | some(rng, custom_metadata=notes)
    versions = {"versions": rng.choice([[version], [1, version], f"{version},2", []])}
    weighted = [
        (12, "PUT", f"data/{path}", write),
        (1, "POST", f"data/{path}", rng.choice([{}, {"data": "x"}])),
        # Vault's 404 for a patch of a missing secret has no body.
        (5 * bool(current), "PATCH", f"data/{path}", write),
        (2 * bool(current), "PATCH", f"metadata/{path}", metadata),
        (4, "GET", f"data/{path}", None),
        (4, "GET", f"data/{path}?version={version}", None),
        (2, "GET", f"subkeys/{path}?depth={rng.randint(0, 2)}", None),
        (1, "DELETE", f"data/{path}", None),
        (5, "PUT", f"{rng.choice(['delete', 'undelete', 'destroy'])}/{path}", versions),
        (3, "PUT", f"metadata/{path}", metadata),
        (0.5, "DELETE", f"metadata/{path}", None),
        (2, "LIST", f"metadata/{rng.choice(['', 'a', 'a/', 'a/b', 'none'])}", None),
        # With cas_required on the mount, Vault adds a warning to some changes of metadata.
        (1, "PUT", "config", settings | {"cas_required": False}),
        (1, "GET", "config", None),
    ]
    return rng.choices(weighted, [weight for weight, *_ in weighted])[0][1:]


def differential(pair, rng):
    def compare(method, path, body=None):
        _, replies = pair.send(method, f"secret/{path}", body, IGNORED)
        expected, actual = ((reply or {}).get("data") or {} for reply in replies)
        for name in ["data", "keys", "custom_metadata", "delete_version_after"]:
            assert actual.get(name) == expected.get(name), (pair.history[-10:], expected, actual)
        assert (actual.get("oldest_version") or 1) == (expected.get("oldest_version") or 1)
        return actual

    current = dict.fromkeys(["a", "a/b/c", "a-b.c"], 0)
    for _ in range(400):
        path = rng.choice(list(current))
        compare(*random_request(rng, path, current[path]))
        current[path] = compare("GET", f"metadata/{path}").get("current_version", 0)
