"""Clients of a dev cluster and of a real Vault. The working directory is the cluster's."""

import base64
import contextlib
import json
import os
import re
import secrets
import shlex
import socket
import subprocess
import tempfile
from functools import partial
from pathlib import Path

import hvac
import polling
import requests

TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "twinkeep"
CA = str(Path("callers/endpoint-root.pem").absolute())
# Other programs inherit none of the user's credentials or proxies.
ENV = {
    "PATH": f"{TOOLS}/bin:{os.environ['PATH']}",
    "HOME": os.getcwd(),
    "TWINKEEP_HOME": os.getcwd(),
    "AWS_EC2_METADATA_DISABLED": "true",
    "SOPS_DISABLE_VERSION_CHECK": "1",
}


def b64(data):
    return base64.b64encode(data).decode()


def has(actual, **expected):
    assert {name: actual.get(name) for name in expected} == expected, (actual, expected)
    return actual


def fails(kind, call, /, *args, **params):
    """Returns the text of the exception that the call must raise."""
    try:
        call(*args, **params)
    except kind as error:
        return str(error)
    raise AssertionError(f"expected {kind.__name__}")


eventually = partial(
    polling.eventually,
    errors=(AssertionError, hvac.exceptions.VaultError, requests.ConnectionError),
    until_true=False,
)


def run(line, env=ENV, code=0, stdin=""):
    ran = subprocess.run(shlex.split(line), env=env, input=stdin, capture_output=True, text=True)
    assert ran.returncode == code, f"{line}: exit code {ran.returncode}\n{ran.stdout}\n{ran.stderr}"
    return ran


@contextlib.contextmanager
def background(line, env=ENV):
    """Runs a program during the block, and prints the end of its output if the block fails."""
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(shlex.split(line), env=env, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        except Exception:
            log.seek(0)
            print(log.read()[-2000:].decode(errors="replace"))
            raise
        finally:
            process.terminate()


def cli(line):
    return run(f"twinkeep --output json {line}").stdout


def admin(line):
    return cli(f"--as admin {line}")


def urls():
    """Returns the URL of each data node, by name."""
    nodes = json.loads(cli("dev status"))["nodes"]
    return {node["node"]: node["https_url"] for node in nodes if node["https_url"]}


def connect(url, token, ca=CA, **options):
    session = requests.Session()
    session.trust_env, session.verify = False, ca if url.startswith("https") else True
    return hvac.Client(url, token, session=session, timeout=120, **options)


def env_of(client):
    """Returns the environment in which a program calls the same server with the same token."""
    trust = {"VAULT_CACERT": client.session.verify} if client.url.startswith("https") else {}
    return ENV | trust | {"VAULT_ADDR": client.url, "VAULT_TOKEN": client.token}


def sign_in(caller):
    """Returns a client with a new token of the caller, which is also in the file CALLER.token."""
    admin(f"access create-token {caller} -o {caller}.token")
    client = connect(urls()["b1"], Path(f"{caller}.token").read_text().strip())
    eventually(client.auth.token.lookup_self)
    return client


def tenant():
    """Returns a client that may do everything in a new instance. `.name` is its caller and its instance."""
    name = f"tenant-{secrets.token_hex(4)}"
    admin(f"instance create {name}")
    for role in ["ADMIN", "KEY_ADMIN", "KEY_USER"]:
        admin(f"access grant {name} --role {role} --instance {name}")
    admin(f"access put-policy --caller {name} --instance {name} --template secret-admin")
    client = sign_in(name)
    client.name = name
    return client


def guide_examples(language, page, folder="guides"):
    """Returns a page's code blocks in this language."""
    guide = (Path(__file__).resolve().parents[3] / f"docs/{folder}/{page}.md").read_text()
    return re.findall(f"```{language}\n(.*?)```", guide, re.S)


def guide_example(language, page, folder="guides"):
    return guide_examples(language, page, folder)[0]


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def certificate(names="IP:127.0.0.1", issuer=None):
    """Creates FILE.pem and FILE.key, and returns FILE. Without an issuer, the certificate is self-signed."""
    name = f"tls-{secrets.token_hex(4)}"
    line = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
    if issuer:
        line += f" -CA {issuer}.pem -CAkey {issuer}.key -addext basicConstraints=CA:FALSE"
    run(f"{line} -addext subjectAltName={names} -keyout {name}.key -out {name}.pem")
    return str(Path(name).absolute())


def tls_listener(file, **settings):
    return {
        "address": free_address(),
        "tls_cert_file": f"{file}.pem",
        "tls_key_file": f"{file}.key",
    } | settings


@contextlib.contextmanager
def real_vault(tls=False, listeners=()):
    """Yields the root client of an empty Vault with the mounts `transit` and `secret`.

    With `tls`, the client uses a listener with a self-signed certificate, whose file is `.session.verify`.
    """
    address, token = free_address(), secrets.token_hex(16)
    line = f"vault server -dev -dev-no-store-token -dev-listen-address={address} -log-level=error"
    client = connect(f"http://{address}", token)
    if tls:
        own = tls_listener(certificate())
        client, listeners = (
            connect(f"https://{own['address']}", token, own["tls_cert_file"]),
            [own, *listeners],
        )
    if listeners:
        config = Path(f"vault-{secrets.token_hex(4)}.json")
        blocks = [{"tcp": one | {"cluster_address": free_address()}} for one in listeners]
        config.write_text(json.dumps({"listener": blocks}))
        line += f" -config={config}"
    with background(line, ENV | {"VAULT_DEV_ROOT_TOKEN_ID": token}):
        eventually(client.secrets.kv.v2.read_configuration)
        client.sys.enable_secrets_engine("transit")
        yield client


def send(client, method, path, body=None):
    """Returns the status and the JSON of one request. The path follows `/v1/`."""
    headers = {"X-Vault-Token": client.token}
    if method == "PATCH":
        headers["Content-Type"] = "application/merge-patch+json"
    url = f"{client.url}/v1/{path}"
    response = client.session.request(method, url, json=body, headers=headers, timeout=120)
    return response.status_code, response.json() if response.content else None


def as_in_vault(status, reply):
    """Vault acknowledges an undeletion that skips a version. Twinkeep refuses it."""
    return (204, None) if status in [400, 404] and "were not undeleted" in str(reply) else (status, reply)


def shape(value, ignore=()):
    """Removes what two servers cannot agree on: random text, messages, times, and the fields in `ignore`."""
    match value:
        case dict():
            return {name: shape(item, ignore) for name, item in value.items() if name not in ignore}
        case list():
            return [shape(item, ignore) for item in value]
        case str() if value:
            prefix = re.match(r"vault:v\d+:", value)
            return prefix[0] if prefix else "text"
        case int() if value > 1_000_000_000:
            return "time"
    return value


class Pair:
    """Sends each request to Vault and to Twinkeep, and compares the statuses and the shapes."""

    def __init__(self, vault, twinkeep):
        self.clients, self.history = (vault, twinkeep), []

    def send(self, method, path, body=None, ignore=(), bad_input_500=False):
        """Returns the status and both responses, Vault's first.

        `body` may be a function of the server's index, to send each server its own ciphertext.
        `bad_input_500` accepts Twinkeep's 400 where Vault reports bad input with 500.
        """
        bodies = [body(side) if callable(body) else body for side in range(2)]
        replies = [send(client, method, path, bodies[side]) for side, client in enumerate(self.clients)]
        replies[1] = as_in_vault(*replies[1])
        self.history.append(f"{method} {path} {json.dumps(bodies[1])}")
        expected, actual = ((status, shape(reply, ignore)) for status, reply in replies)
        if bad_input_500 and expected[0] == 500:
            expected = (400, expected[1])
        assert actual == expected, "\n".join(
            [*self.history[-10:], f"Vault:    {replies[0]}", f"Twinkeep: {replies[1]}"]
        )
        return actual[0], [reply for _, reply in replies]
