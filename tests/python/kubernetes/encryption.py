"""kube-apiserver encrypts Secrets through the plug-in, with the guide's configuration."""

import base64
import itertools
import json
import os
import re
import shlex
from pathlib import Path

import yaml
from agents import NODES, admin, agent, blocked, metric
from apiserver import ETCD, apiserver, etcd, kube
from harness import REPOSITORY, create_key, eventually, example, run

EXAMPLES = REPOSITORY / "deploy/kubernetes"
SECRETS = "/api/v1/namespaces/default/secrets"
POD = yaml.safe_load((EXAMPLES / "agent-pod.yaml").read_text())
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
    raw = run(f"etcdctl --endpoints {ETCD} get --print-value-only /registry/secrets/default/{name}")
    assert raw.startswith("k8s:enc:kms:v2:twinkeep:") and "hunter2" not in raw, raw
    return re.search(r"key-[0-9a-f]{32}/\d+", raw)[0]


def read_all():
    items = json.loads(kube(SECRETS))["items"]
    values = {base64.b64decode(item["data"]["password"]).decode() for item in items}
    assert values == {f"hunter2-{name}" for name in STORED}


def check_secrets_are_readable_after_a_rotation_a_restart_and_a_zone_loss():
    key = create_key()
    admin(f"access grant kubernetes --role KEY_USER --key {key}")
    admin("access issue-certificate kubernetes --out state --days 90")
    Path("socket").mkdir()
    Path("config").write_text(localized(example("guides/kubernetes.md", "toml")).replace("key-…", key))
    Path("encryption.yaml").write_text(localized((EXAMPLES / "encryption-configuration.yaml").read_text()))
    command = localized(shlex.join(POD["spec"]["containers"][0]["command"]))
    option = "--encryption-provider-config=encryption.yaml"
    with etcd():
        with agent(command), apiserver(option):
            kube("/api/v1/namespaces/kube-system/pods", POD)
            assert store() == f"{key}/1"
            run(f"twinkeep key rotate {key}")
            eventually(lambda: store() == f"{key}/2", 180)
            read_all()
        # Each new API server has no cached seed, and must ask the plug-in.
        with agent(command):
            with blocked("a", "client"), blocked("a", "peer"), apiserver(option):
                read_all()
                assert store() == f"{key}/2"
            run("twinkeep dev kill-zone a")
            with apiserver(option):
                assert store() == f"{key}/2"
                read_all()
                assert kube("/readyz/kms-providers") == "ok"
            assert metric('kubernetes_calls_total{outcome="error"}') == 0
