"""Starts agents and SDK processes in the current directory."""

import json
import os
import re
import ssl
import subprocess
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import polling

TOOLS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "twinkeep"
# The clients of caller.py, each with its virtual environment.
SDKS = {"openapi": "alibaba", "instance": "alibaba", "boto3": "aws", "hvac": "hvac", "curl": "hvac"}
HTTP, HTTPS, MONITORING = "127.0.0.1:7110", "127.0.0.1:7112", "127.0.0.1:7111"
LISTENERS = f"""
listen = "{HTTP}"
tls-listen = "{HTTPS}"
tls-certificate = "local.pem"
tls-key = "local.key"
"""
THROUGH_AGENT = {"URL": f"http://{HTTP}", "KMS_ENDPOINT": HTTPS, "KMS_CA_FILE": "local.pem"}
REPOSITORY = Path(__file__).resolve().parents[3]


def shell(script):
    done = subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], capture_output=True, text=True)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


eventually = partial(polling.eventually, seconds=60, errors=(AssertionError, OSError), interval=0.1)


@contextmanager
def process(*command, **options):
    with subprocess.Popen(command, text=True, **options) as child:
        try:
            yield child
        finally:
            child.kill()


@contextmanager
def agent(cluster, proxy):
    """Runs an agent with these two sections, and the guide's certificate."""
    if not Path("local.pem").exists():
        guide = (REPOSITORY / "docs/guides/clients.md").read_text()
        shell(re.search(r"```sh\n(openssl .*?)```", guide, re.S)[1])
    config = f'[cluster]\n{cluster}\n[proxy]\n{proxy}\n[monitoring]\nlisten = "{MONITORING}"\n'
    Path("agent.toml").write_text(config)
    log, env = Path("agent.log"), os.environ | {"TWINKEEP_LOG": "info,twinkeep_agent=trace"}
    with log.open("w") as file, process("twinkeep", "agent", "agent.toml", stderr=file, env=env) as child:
        eventually(lambda: "is running" in log.read_text() or child.poll() is not None)
        assert child.poll() is None, log.read_text()
        yield child


def haproxy(addresses, replacements):
    """Runs the shipped HAProxy file with these addresses for a1, b1, a2 and b2."""
    config = (REPOSITORY / "deploy/haproxy/haproxy.cfg").read_text().replace("/etc/haproxy", "callers")
    for packaged, local in replacements.items():
        assert packaged in config, packaged
        config = config.replace(packaged, local)
    addresses = iter(addresses)
    Path("haproxy.cfg").write_text(re.sub(r"10\.66\.\d\.\d+", lambda _: next(addresses), config))
    env = {"LD_LIBRARY_PATH": ":".join(map(str, TOOLS.glob("haproxy/usr/lib/*-linux-*")))}
    return process(TOOLS / "haproxy/usr/sbin/haproxy", "-q", "-f", "haproxy.cfg", env=env)


def sdk(name, variables):
    """Starts a client that sees none of the user's settings. It calls until `finish`."""
    env = {
        "PATH": os.environ["PATH"],
        "HOME": os.getcwd(),
        "AWS_EC2_METADATA_DISABLED": "true",
        "ALIBABA_CLOUD_ECS_METADATA_DISABLED": "true",
    }
    command = [TOOLS / SDKS[name] / "bin/python", "-B", Path(__file__).with_name("caller.py"), name]
    return process(*command, env=env | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def wait_until_calling(child):
    assert child.stdout.readline() == "calling\n", f"{child.args[-1]} did not start"


def finish(child):
    return json.loads(child.communicate()[0])


def create_application(admin, app):
    """Creates the credentials, key and secret of caller.py, given the CLI commands of two callers."""

    def run(command):
        # A node may not have applied the previous command yet.
        return eventually(lambda: shell(f"{command} && echo ok"))

    run(f"{admin} access grant shop --role KEY_ADMIN --role KEY_USER --instance main")
    run(f"{admin} access put-policy --caller shop --instance main --template secret-admin")
    run(f"{admin} access create-token shop --ttl 1h -o shop.token")
    access_key = run(f"{admin} access create-access-key shop --out shop.secret")
    key = re.search(r"key-[0-9a-f]{32}", run(f"{app} key create --instance main"))[0]
    run(f"{app} alias create alias/shop --key {key}")
    run(
        f"{admin} access-point create-policy point --instance main --permission key-user "
        "--permission secret-user --resource 'key/*' --resource 'secret/*'"
    )
    run(f"{admin} access-point create point --policy point")
    run(f"{admin} access-point create-client-key point --out point")
    run(f"""echo '{{"password": "hunter2"}}' | {app} --token-file shop.token secret create db""")
    return {
        "KMS_KEY_ID": key,
        "TOKEN": shell("cat shop.token"),
        "ACCESS_KEY_ID": re.search(r"TK[A-Z2-7]+", access_key)[0],
        "ACCESS_KEY_SECRET": shell("cat shop.secret"),
        "CLIENT_KEY_FILE": shell("ls point/*.json"),
        "CLIENT_KEY_PASSWORD": shell("cat point/*[Pp]assword*"),
    }


def request(origin, path, body=None, headers=None, timeout=30):
    """Returns the status and the body, which is parsed if it is JSON."""
    scheme, address = origin.split("://")
    if scheme == "https":
        context = ssl.create_default_context(cafile="callers/endpoint-root.pem")
        connection = HTTPSConnection(address, timeout=timeout, context=context)
    else:
        connection = HTTPConnection(address, timeout=timeout)
    with closing(connection):
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, path, text, {"Content-Type": "application/json"} | (headers or {}))
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
        return response.status, json.loads(text) if text.startswith("{") else text


def metric(name):
    """Returns the sum of the agent's samples that start with a text."""
    lines = request(f"http://{MONITORING}", "/metrics")[1].splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def check_agents_access_is_not_lent(token):
    origin = f"http://{HTTP}"
    assert request(origin, "/v1/GetCallerIdentity", {})[1]["reason"] == "NO_CREDENTIAL"
    assert request(origin, "/v1/auth/token/lookup-self")[0] == 403
    bearer = {"Authorization": f"Bearer {token}"}
    assert request(origin, "/v1/GetCallerIdentity", {}, bearer)[1]["caller"] == "shop"
    assert request(origin, "/v1/ListRoleBindings", {}, bearer)[0] == 403
