"""Helm and a real kube-apiserver accept the chart."""

import json
import tomllib
from pathlib import Path

import yaml
from apiserver import URL, apiserver, etcd, kube
from harness import REPOSITORY, eventually, example, run

CHART = REPOSITORY / "deploy/helm/twinkeep"
EXTRAS = (
    "--set monitoring.enabled=true,console.enabled=true,console.url=https://console.test:8443"
    ",console.tlsSecretName=console,console.rootConfigMapName=kms-root"
)
CREDENTIAL = "--set data.secretName=unseal,data.config.unseal.credential=credential"
Path("prod.yaml").write_text(example("operations/helm.md", "yaml"))


def check_lint_passes_and_the_version_is_the_products():
    for options in ["", "-f prod.yaml", f"-f prod.yaml {EXTRAS} {CREDENTIAL}"]:
        run(f"helm lint --strict {options}", CHART)
    version = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == version


def check_bad_values_name_their_key():
    for value, words in [
        ("image.repository=", "image.repository"),
        ("zones.w.cidr=", "zones.w.cidr is required"),
        ("zones.a.cidr=10.0.0.0", "/zones/a/cidr"),
        ("zones.w.topologyZone=eu-west-1a", "zones.w.topologyZone: each zone"),
        ("data.replicas=0", "/data/replicas"),
        ("data.replica=1", "'replica' not allowed"),
        ("data.config.node.zone=b", "data.config.node.zone: the chart sets"),
        ("console.enabled=true", "console.url"),
    ]:
        assert words in run(f"helm template kms -f prod.yaml --set {value}", CHART, code=1), value


def define(kind):
    """Defines a resource of the Prometheus Operator, without its schema."""
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
    kube("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    eventually(lambda: kind in kube(f"/apis/{group}/v1"))


def items(api, resource):
    return json.loads(kube(f"/{api}/v1/namespaces/twinkeep/{resource}"))["items"]


def selected(labels):
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    return {pod["metadata"]["name"] for pod in items("api", f"pods?labelSelector={selector}")}


def check_apiserver_accepts_the_objects_and_their_pods_are_restricted():
    helm = f"helm --kube-apiserver {URL} --kube-ca-file api.crt --kube-token test -n twinkeep"
    with etcd(), apiserver():
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        kube("/api/v1/namespaces", {"metadata": {"name": "twinkeep", "labels": labels}})
        define("PodMonitor")
        define("PrometheusRule")
        run(f"{helm} install kms -f prod.yaml", CHART)
        run(f"{helm} upgrade kms -f prod.yaml {EXTRAS} {CREDENTIAL} --set image.pullSecrets={{pull}}", CHART)

        # The standard is enforced only on pods, and no controller creates them here.
        for owner in items("apis/apps", "statefulsets") + items("apis/apps", "deployments"):
            pod = owner["spec"]["template"]
            pod["metadata"]["name"] = owner["metadata"]["name"]
            pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
            kube("/api/v1/namespaces/twinkeep/pods", pod)

        voters = {"kms-a", "kms-b", "kms-w"}
        services = {s["metadata"]["name"]: selected(s["spec"]["selector"]) for s in items("api", "services")}
        assert services == {"kms": voters - {"kms-w"}, "kms-nodes": voters, "kms-console": {"kms-console"}}
        [budget] = items("apis/policy", "poddisruptionbudgets")
        [monitor] = items("apis/monitoring.coreos.com", "podmonitors")
        assert budget["spec"]["minAvailable"] == 4
        assert all(selected(o["spec"]["selector"]["matchLabels"]) == voters for o in [budget, monitor])
        alerts, _ = items("apis/monitoring.coreos.com", "prometheusrules")
        assert alerts["spec"] == yaml.safe_load((REPOSITORY / "deploy/observability/alerts.yml").read_text())
