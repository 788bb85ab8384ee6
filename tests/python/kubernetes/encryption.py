"""kube-apiserver encrypts Secrets through the plug-in, with the guide's configuration."""

import base64
import itertools
import json
import os
import re
import shlex
import shutil
from contextlib import ExitStack
from pathlib import Path

import yaml
from agents import NODES, admin, agent, blocked, metric
from apiserver import ETCD, URL, apiserver, etcd, kube
from harness import REPOSITORY, background, create_key, eventually, example, run

EXAMPLES = REPOSITORY / "deploy/kubernetes"
SECRETS = "/api/v1/namespaces/default/secrets"
POD = yaml.safe_load((EXAMPLES / "agent-pod.yaml").read_text())
OPTION = "--encryption-provider-config=encryption.yaml"
NUMBERS, STORED = itertools.count(), []


def localized(text):
    """Moves the paths that the static pod mounts into the working directory."""
    for mount in POD["spec"]["containers"][0]["volumeMounts"]:
        text = text.replace(mount["mountPath"], os.path.abspath(mount["name"]))
    text = text.replace("10.66.1.11:7100", NODES["a"]["client-address"])
    return text.replace("10.66.2.11:7100", NODES["b"]["client-address"])


def store():
    """Creates a Secret, and returns its key_id in etcd."""
    name = f"s{next(NUMBERS)}"
    kube(SECRETS, {"metadata": {"name": name}, "stringData": {"password": f"hunter2-{name}"}})
    STORED.append(name)
    return key_id_of(name)


def key_id_of(name):
    raw = run(f"etcdctl --endpoints {ETCD} get --print-value-only /registry/secrets/default/{name}")
    assert raw.startswith("k8s:enc:kms:v2:twinkeep:") and "hunter2" not in raw, raw
    return re.search(r"key-[0-9a-f]{32}(/\d+)+", raw)[0]


def read_all():
    items = json.loads(kube(SECRETS))["items"]
    values = {base64.b64decode(item["data"]["password"]).decode() for item in items}
    assert values == {f"hunter2-{name}" for name in STORED}


def granted_key():
    key = create_key()
    admin(f"access grant kubernetes --role KEY_USER --key {key}")
    return key


def use(key, *decrypt_keys):
    """Writes the configurations, and returns the agent's command."""
    if not Path("state").exists():
        admin("access issue-certificate kubernetes --out state --ttl 90d")
        Path("socket").mkdir()
    config = localized(example("guides/kubernetes.md", "toml")).replace("key-…", key)
    listed = f"decrypt-keys = {list(decrypt_keys)}\nstate-file"
    Path("config").write_text(config.replace("state-file", listed))
    Path("encryption.yaml").write_text(localized((EXAMPLES / "encryption-configuration.yaml").read_text()))
    return localized(shlex.join(POD["spec"]["containers"][0]["command"]))


def restore(snapshot):
    """Replaces the cluster with one restored node."""
    for zone in NODES:
        run(f"twinkeep dev kill-zone {zone}")
    shutil.rmtree("a1/data")
    run(
        f"twinkeep backup restore {snapshot} --bundle callers/recovery-bundle"
        " --identity operator-1.age --identity operator-2.age --config a1/twinkeepd.toml"
    )
    return background("restored", "twinkeepd run --config a1/twinkeepd.toml")


def until_stored_with(key_id):
    # A health check makes the API server ask for the key_id sooner.
    eventually(lambda: kube("/readyz/kms-providers") and store() == key_id, 180)


def undo_a_key_change_and_a_rotation():
    first, second = granted_key(), granted_key()
    with etcd(), ExitStack() as stack:
        for key in [first, second]:
            with agent(use(key, first)), apiserver(OPTION):
                assert store() == f"{key}/1"
        plugin = stack.enter_context(agent(use(first, second)))
        with apiserver(OPTION):
            read_all()
            assert store() == f"{first}/1/1"
            run("twinkeep backup save saved")
            run(f"twinkeep key rotate {first}")
            until_stored_with(f"{first}/2")
            stack.enter_context(restore("saved"))
            until_stored_with(f"{first}/1/2")
            # Only this API server still has the seed that the lost version encrypted.
            for name in [name for name in STORED if key_id_of(name) == f"{first}/2"]:
                kube(f"{SECRETS}/{name}", json.loads(kube(f"{SECRETS}/{name}")), "PUT")
        with apiserver(OPTION):
            read_all()
            assert store() == f"{first}/1/2"

            # The guide's advice for health checks.
            plugin.kill()
            eventually(lambda: run(f"curl -sSf --cacert api.crt {URL}/readyz --oauth2-bearer test", code=22))
            assert kube("/readyz?exclude=kms-providers") == kube("/livez") == "ok"


def check_secrets_are_readable_after_a_rotation_a_restart_and_a_zone_loss():
    key = granted_key()
    command = use(key)
    with etcd():
        with agent(command), apiserver(OPTION):
            kube("/api/v1/namespaces/kube-system/pods", POD)
            assert store() == f"{key}/1"
            run(f"twinkeep key rotate {key}")
            eventually(lambda: store() == f"{key}/2", 180)
            read_all()
        # Each new API server has no cached seed, and must ask the plug-in.
        with agent(command):
            with blocked("a", "client"), blocked("a", "peer"), apiserver(OPTION):
                read_all()
                assert store() == f"{key}/2"
            run("twinkeep dev kill-zone a")
            with apiserver(OPTION):
                assert store() == f"{key}/2"
                read_all()
                assert kube("/readyz/kms-providers") == "ok"
            assert metric('kubernetes_calls_total{outcome="error"}') == 0
