"""A real etcd and kube-apiserver on loopback, without controllers or kubelets."""

import contextlib
import json
from pathlib import Path

from harness import background, certificate, eventually, run

ETCD, URL = "http://127.0.0.1:2379", "https://127.0.0.1:6443"


def etcd():
    return background(
        "etcd",
        f"etcd --data-dir etcd --listen-client-urls {ETCD} --advertise-client-urls {ETCD}"
        " --listen-peer-urls http://127.0.0.1:2380",
    )


@contextlib.contextmanager
def apiserver(options=""):
    certificate("api", "IP:127.0.0.1")
    Path("tokens.csv").write_text("test,admin,1,system:masters\n")
    command = f"""kube-apiserver --etcd-servers={ETCD} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
        --endpoint-reconciler-type=none --tls-cert-file=api.crt --tls-private-key-file=api.key
        --token-auth-file=tokens.csv --disable-admission-plugins=ServiceAccount --service-account-issuer={URL}
        --service-account-key-file=api.crt --service-account-signing-key-file=api.key {options}"""
    with background("apiserver", command):
        eventually(lambda: kube("/readyz") and kube("/api/v1/namespaces/default"), 240)
        yield


def kube(path, body=None, method="POST"):
    curl = "curl -sS --fail-with-body --cacert api.crt -H 'Authorization: Bearer test'"
    if body is None:
        return run(curl, URL + path)
    return run(curl, f"{URL}{path}?fieldValidation=Strict", "-X", method, "--json", json.dumps(body))
