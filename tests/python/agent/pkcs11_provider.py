"""nginx and HAProxy with OpenSSL's pkcs11-provider, set up as in docs/reference/pkcs11.md."""

import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import harness
from harness import eventually, process, shell

assert "TWINKEEP_TEST_ISOLATED" in os.environ, "this script mounts a directory; run it through its test"
MODULE, GRPC_PORT, HTTPS_PORT = sys.argv[1:]
GUIDE = (harness.REPOSITORY / "docs/reference/pkcs11.md").read_text()
CLUSTER = f"""
endpoints = [{{ zone = "a", address = "127.0.1.1:{GRPC_PORT}" }}]
root = "callers/endpoint-root.pem"
"""
ROOT = harness.TOOLS / "pkcs11-provider"
LIBRARIES = next(ROOT.glob("usr/lib/*-linux-gnu"))
SPECS = {"EC": "EC_P256", "RSA": "RSA_2048 --usage SIGN_VERIFY"}


def program(path):
    """Returns a script that runs a program of Debian 13 with that release's C library."""
    script = Path(f"{Path(path).name}.sh").resolve()
    # HAProxy's master runs its own argv[0] again.
    loader = [next(LIBRARIES.glob("ld-linux-*")), "--argv0", script, "--library-path", LIBRARIES, ROOT / path]
    modules = f"OPENSSL_MODULES={LIBRARIES}/ossl-modules"
    command = ["env", f"OPENSSL_CONF={script.parent}/openssl.cnf", modules, *map(str, loader)]
    script.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    script.chmod(0o755)
    return str(script)


OPENSSL, NGINX, HAPROXY = map(program, ["usr/bin/openssl", "usr/sbin/nginx", "usr/sbin/haproxy"])


def recipe(language):
    return re.search(rf"## OpenSSL's provider\n.*?```{language}\n(.*?)```", GUIDE, re.S)[1]


def create(alias, spec):
    shell(f"twinkeep key create --alias {alias} --spec {spec}")
    shell(f"twinkeep --as admin access grant web-server --role KEY_USER --key main/alias/{alias}")


def install_certificate(alias):
    """Writes web.pem and web.pem.key for an alias's current key."""
    shell(recipe("sh").replace("object=web", f"object={alias}").replace("openssl", OPENSSL))


def handshake(version=ssl.TLSVersion.TLSv1_3):
    """Returns the id of the worker that served a new connection."""
    context = ssl.create_default_context(cafile="web.pem")
    context.maximum_version = version
    plain = socket.create_connection(("127.0.0.1", 443), timeout=30)
    with context.wrap_socket(plain, server_hostname="localhost") as stream:
        stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return int(stream.makefile().read().split()[-1])


def handshakes(count=10):
    versions = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
    return [handshake(versions[number % 2]) for number in range(count)]


@contextmanager
def server(*command):
    """Starts a server, and makes no handshake: a worker looks for its key when it first signs."""
    log = Path("server.log")
    with log.open("w") as file, process(*command, stderr=file, start_new_session=True) as master:
        try:
            eventually(lambda: socket.create_connection(("127.0.0.1", 443)).close(), until_true=False)
            yield master
        finally:
            os.killpg(master.pid, signal.SIGKILL)
            print(log.read_text()[-2000:], file=sys.stderr)
    eventually(lambda: not shell("ss -Hltn sport = 443"))


@contextmanager
def load():
    """Makes handshakes that must all succeed. Yields a function that waits for new workers to serve."""
    served, stop = [], threading.Event()

    def run():
        while not stop.wait(0.02):
            served.extend(handshakes(2))

    def workers(count, besides=frozenset()):
        start = len(served)
        eventually(lambda: len(set(served[start:]) - besides) >= count or client.done())
        return set(served[start:]) - besides

    with ThreadPoolExecutor() as pool:
        client = pool.submit(run)
        try:
            yield workers
        finally:
            stop.set()
    client.result()
    print(f"{len(served)} handshakes")


def nginx():
    paths = "".join(
        f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    Path("nginx.conf").write_text(f"""
        daemon off; pid nginx.pid; worker_processes 2; events {{}}
        http {{
            access_log off; {paths}
            server {{
                listen 443 ssl reuseport; return 200 $pid;
                ssl_certificate web.pem; ssl_certificate_key web.pem.key;
            }}
        }}""")
    return server(NGINX, "-p", os.getcwd(), "-c", "nginx.conf", "-e", "stderr")


def haproxy(more=""):
    Path("haproxy.cfg").write_text(f"""
global
    user nobody
    group nogroup
    nbthread 2
    maxconn 100
    {more}
frontend web
    mode http
    timeout client 30s
    bind 127.0.0.1:443 ssl crt web.pem
    http-request return status 200 content-type text/plain lf-string %pid
""")
    return server(HAPROXY, "-W", "-db", "-f", "haproxy.cfg")


def changes(name):
    """Yields aliases with installed certificates, and a command that changes each one's key."""
    for kind, spec in SPECS.items():
        for change in "key rotate {}", "alias update {} --key next":
            alias = f"{name}-{kind}-{change.split()[1]}"
            create(alias, f"{spec} --transit")
            install_certificate(alias)
            yield "twinkeep " + change.format(alias)


def nginx_replaces_workers_after_a_change():
    for change in changes("nginx"):
        with nginx() as master, load() as workers:
            first = workers(2)
            master.send_signal(signal.SIGHUP)
            second = workers(2, besides=first)
            shell(change)
            # The master replaces workers that exit.
            for worker in second:
                os.kill(worker, signal.SIGQUIT)
            workers(2, besides=first | second)


def haproxy_worker_first_signs_after_a_change():
    for change in changes("haproxy"):
        with haproxy():
            shell(change)
            handshakes()


def haproxy_replaces_its_worker_with_a_numbered_label():
    """A reload starts the master again, so only a label with a version still matches the certificate."""
    create("numbered", "EC_P256 --transit")
    install_certificate("numbered@1")
    with haproxy() as master, load() as workers:
        first = workers(1)
        shell("twinkeep key rotate numbered")
        master.send_signal(signal.SIGUSR2)
        workers(1, besides=first)


def haproxy_in_a_chroot_needs_only_the_socket():
    create("jailed", "EC_P256")
    install_certificate("jailed")
    inside = Path(f"jail{SOCKET.parent}")
    inside.mkdir(parents=True)
    shell(f"chmod -R a+rx jail; mount --bind {SOCKET.parent} {inside}")
    try:
        with haproxy("chroot jail"):
            handshakes()
    finally:
        shell(f"umount {inside}")


def oaep_has_the_defaults_of_openssl():
    create("oaep", "RSA_2048 --usage ENCRYPT_DECRYPT")
    shell("twinkeep crypto public-key oaep -o oaep.public; echo hello > message")
    for digest in "", "-pkeyopt rsa_oaep_md:sha256":
        command = f"pkeyutl -pkeyopt rsa_padding_mode:oaep {digest}"
        shell(f"openssl {command} -encrypt -pubin -inkey oaep.public -in message -out ciphertext")
        assert shell(f"{OPENSSL} {command} -decrypt -inkey pkcs11:object=oaep -in ciphertext") == "hello"


with tempfile.TemporaryDirectory() as directory:
    # The workers run as nobody. They can use the socket, but cannot read the configuration or token.
    SOCKET = Path(directory) / "agent.sock"
    shutil.chown(directory, group="nogroup")
    SOCKET.parent.chmod(0o2750)
    Path("openssl.cnf").write_text(recipe("ini").replace("/usr/lib/libtwinkeep-pkcs11.so", MODULE))
    Path("pkcs11.toml").write_text(
        f'socket = "{SOCKET}"\ninstance = [{{ name = "main", token-file = "web.token" }}]'
    )
    os.environ["TWINKEEP_PKCS11_CONFIG"] = str(Path("pkcs11.toml").resolve())
    create("next", "EC_P256")
    shell("twinkeep --as admin access create-token web-server --ttl 1h -o web.token")
    with harness.agent(CLUSTER, f'socket = "{SOCKET}"\nnode-port = {HTTPS_PORT}'):
        for check in [
            nginx_replaces_workers_after_a_change,
            haproxy_worker_first_signs_after_a_change,
            haproxy_replaces_its_worker_with_a_numbered_label,
            haproxy_in_a_chroot_needs_only_the_socket,
            oaep_has_the_defaults_of_openssl,
        ]:
            check()
            print("ok:", check.__name__, flush=True)
