"""Runs rendered pod templates as Docker containers, on a network without a route to other hosts."""

import contextlib
import os
import re
import shutil
import socket
import subprocess
from pathlib import Path

from harness import REPOSITORY, run

IMAGE = "twinkeep-chart-test"
NETWORK = f"twinkeep-chart-{os.getpid()}"
DOMAIN = "kms-nodes.twinkeep.svc.cluster.local"
# Each zone has 32 addresses of this /24.
PREFIX = f"10.71.{os.getpid() % 256}"


def build_image():
    """Builds the shipped image with empty programs, and returns the options that mount the real ones."""
    Path("image").mkdir()
    options = ["--env=LD_LIBRARY_PATH=/opt/lib"]
    for program in ["twinkeepd", "twinkeep", "twinkeep-hsm-agent"]:
        Path("image", program).touch()
        options.append(f"--volume={shutil.which(program)}:/usr/bin/{program}:ro")
    # A development build may link conda-forge's RocksDB.
    for name, path in re.findall(r"(\S+) => (/(?!lib|usr/lib)\S+)", run("ldd", shutil.which("twinkeepd"))):
        options.append(f"--volume={os.path.realpath(path)}:/opt/lib/{name}:ro")
    # These keep the user's environment, for its proxy and registry settings.
    base = subprocess.check_output([REPOSITORY / "scripts/base-image"], text=True).strip()
    shutil.copy(REPOSITORY / "deploy/Dockerfile", "image")
    subprocess.check_output(f"docker build -q --build-arg BASE={base} --target node -t {IMAGE} image".split())
    return options


def annotation_files(pod, volume):
    """Returns the files of a downward API volume."""
    fields = {f"metadata.annotations['{key}']": text for key, text in pod["metadata"]["annotations"].items()}
    return {item["path"]: fields[item["fieldRef"]["fieldPath"]] for item in volume["downwardAPI"]["items"]}


class Pods:
    def __init__(self):
        self.options, self.running = build_image(), {}
        # The files of ConfigMaps and Secrets, by their names.
        self.files = {}

    def __enter__(self):
        Path("hosts").touch()
        assert os.readlink("/proc/self/ns/mnt") != os.readlink(f"/proc/{os.getppid()}/ns/mnt")
        run("mount --bind hosts /etc/hosts")
        Path("bin").mkdir()
        Path("bin/kubectl").write_text(
            '#!/bin/sh\n[ "$*" = "exec -i -n twinkeep -c twinkeepd $7 -- sh" ] &&\n'
            f"exec docker exec -i {NETWORK}-$7 sh\n"
        )
        Path("bin/kubectl").chmod(0o755)
        run(f"docker network create --internal --subnet {PREFIX}.0/24 {NETWORK}")
        self.addresses = {}
        return self

    def __exit__(self, failure, *_):
        for name in list(self.running):
            if failure:
                print(f"--- {name}", flush=True)
                subprocess.run(["docker", "logs", "--tail=15", f"{NETWORK}-{name}"])
            self.kill(name)
        run(f"docker network rm {NETWORK}")

    def start(self, name, template, number):
        spec = template["spec"]
        [container], user = spec["containers"], spec["securityContext"]
        host = f"{name}.{DOMAIN}"
        self.running[name], self.addresses[host] = container, f"{PREFIX}.{number}"
        Path("hosts").write_text("".join(f"{ip} {host}\n" for host, ip in self.addresses.items()))
        options = [self.mount(name, template, mount) for mount in container["volumeMounts"]]
        for variable in container.get("env", []):
            assert "value" in variable or variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
            options.append(f"--env={variable['name']}={variable.get('value', name)}")
        run(
            f"docker run -d --name {NETWORK}-{name} --network {NETWORK} --ip {PREFIX}.{number}"
            f" --hostname {host} --network-alias {host} --user {user['runAsUser']}:{user['runAsGroup']}"
            " --read-only --cap-drop ALL --security-opt no-new-privileges --ulimit memlock=1048576",
            *self.options,
            *options,
            IMAGE,
            *container["command"],
        )

    def mount(self, pod, template, mount):
        """Prepares a volume with the owner and modes that `fsGroup` gives it."""
        spec = template["spec"]
        path, group = Path("volumes", pod, mount["name"]).absolute(), spec["securityContext"]["fsGroup"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        for volume in (volume for volume in spec["volumes"] if volume["name"] == mount["name"]):
            source = volume.get("downwardAPI") or volume.get("configMap") or volume["secret"]
            owner = source.get("name") or source.get("secretName")
            for name, text in (self.files[owner] if owner else annotation_files(template, volume)).items():
                (path / name).write_text(text)
                (path / name).chmod(source.get("defaultMode", 0o644))
        return f"--volume={path}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def kill(self, name):
        run(f"docker rm -f {NETWORK}-{name}")
        del self.running[name]

    def passes(self, name, kind):
        container, ip = self.running[name], self.addresses[f"{name}.{DOMAIN}"]
        probe, ports = container[f"{kind}Probe"], {p["name"]: p["containerPort"] for p in container["ports"]}
        with contextlib.suppress(AssertionError, OSError):
            if get := probe.get("httpGet"):
                # The kubelet does not verify certificates either.
                run(f"curl -skf -m 10 {get['scheme']}://{ip}:{ports[get['port']]}{get['path']}")
            else:
                socket.create_connection((ip, ports[probe["tcpSocket"]["port"]]), 10).close()
            return True
        return False
