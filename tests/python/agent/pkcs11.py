"""Runs the recipes of docs/guides/pkcs11.md, and nginx through reloads and failures."""

import os
import re
import shutil
import signal
import socket
import ssl
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import harness
from harness import eventually, process, shell

assert "TWINKEEP_TEST_ISOLATED" in os.environ, "this script mounts a directory; run it through its test"
MODULE, GRPC_PORT, HTTPS_PORT = sys.argv[1:]
PAGES = ["docs/guides/pkcs11.md", "docs/reference/pkcs11.md"]
GUIDE = "".join((harness.REPOSITORY / page).read_text() for page in PAGES)
CLUSTER = f"""
endpoints = [
    {{ zone = "a", address = "127.0.1.1:{GRPC_PORT}" }}, {{ zone = "b", address = "127.0.2.1:{GRPC_PORT}" }},
]
zone = "a"
root = "callers/endpoint-root.pem"
"""
STACK = ExitStack()
# nginx's workers run as nobody. They can use the socket here, but cannot read the configuration or token.
SOCKET = Path(STACK.enter_context(tempfile.TemporaryDirectory())) / "agent.sock"
ENGINE = "-engine pkcs11 -keyform engine"
RSA = "RSA_2048 --usage SIGN_VERIFY"


def recipe(heading, language="sh", key="web"):
    text = re.search(rf"## {heading}\n.*?```{language}\n(.*?)```", GUIDE, re.S)[1]
    text = text.replace("/usr/lib/libtwinkeep-pkcs11.so", MODULE).replace("/etc/twinkeep/", "")
    text = text.replace("/run/twinkeep-agent/www-data/agent.sock", str(SOCKET))
    return re.sub(r"\bweb\b", key, text.replace("twinkeep access", "twinkeep --as admin access"))


def configure(*keys, has_token_file=True):
    text = recipe("Set up", "toml").replace('["web"]', str(list(keys)))
    Path("pkcs11.toml").write_text(text if has_token_file else text.replace("token-file", "#"))


def create(alias, spec):
    shell(f"twinkeep key create --alias {alias} --spec {spec}")
    shell(f"twinkeep --as admin access grant web-server --role KEY_USER --key main/alias/{alias}")
    shell(f"twinkeep crypto public-key {alias} -o {alias}.public")


def agent():
    return harness.agent(CLUSTER, f'socket = "{SOCKET}"\nnode-port = {HTTPS_PORT}')


def set_up():
    os.environ["TWINKEEP_PKCS11_CONFIG"] = str(Path("pkcs11.toml").resolve())
    os.environ["HOME"] = os.getcwd()
    shutil.chown(SOCKET.parent, group="nogroup")
    SOCKET.parent.chmod(0o2750)
    # In this mount namespace, p11-kit finds only the packaged module file.
    packaged = (harness.REPOSITORY / "deploy/twinkeep.module").read_text()
    Path("modules").mkdir()
    Path("modules/twinkeep.module").write_text(packaged.replace("/usr/lib/libtwinkeep-pkcs11.so", MODULE))
    shell("mount --bind modules /usr/share/p11-kit/modules")
    shell(recipe("Set up"))
    create("rsa", f"{RSA} --transit")
    create("oaep", "RSA_2048 --usage ENCRYPT_DECRYPT")
    for spec in "EC_P384", "EC_P521", "EC_P256K1", "ED25519":
        create(spec, spec)
    shell("echo hello > message; ssh-keygen -q -t ed25519 -N '' -f ann")


def openssl_signs_and_decrypts():
    curves = ["EC_P384", "EC_P521", "EC_P256K1"]
    configure("web", "rsa", "oaep", *curves)
    for key in "web", "rsa":
        shell(recipe("OpenSSL", key=key) + f"openssl verify -check_ss_sig -CAfile {key}.pem {key}.pem")
    pss = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
    for key, options in [("rsa", ""), ("rsa", pss), *((curve, "") for curve in curves)]:
        for digest in "sha256", "sha384", "sha512":
            command = f"openssl dgst -{digest} {options}"
            shell(f"{command} {ENGINE} -sign 'pkcs11:object={key}' -out signature message")
            shell(f"{command} -verify {key}.public -signature signature message")
    for digest in "sha1", "sha256", "sha384", "sha512":
        command = f"openssl pkeyutl -pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:{digest}"
        shell(f"{command} -encrypt -pubin -inkey oaep.public -in message -out ciphertext")
        assert shell(f"{command} -decrypt {ENGINE} -inkey pkcs11:object=oaep -in ciphertext") == "hello"


def ssh_keygen_is_a_ca():
    configure("web", "rsa")
    for key in "web", "rsa":
        shell(recipe("SSH certificate authority", key=key))
        public = f"twinkeep crypto public-key {key} | ssh-keygen -i -m PKCS8 -f /dev/stdin"
        # Reading a certificate verifies its signature.
        assert shell(f"{public} | ssh-keygen -lf -").split()[1] in shell("ssh-keygen -Lf ann-cert.pub")


def gnutls_signs_requests():
    configure("web", "rsa", "ED25519")
    for key in "web", "rsa", "ED25519":
        shell(recipe("GnuTLS", key=key))
        assert "verify OK" in shell(f"openssl req -verify -noout -in {key}.csr 2>&1")


def jarsigner_embeds_the_stored_chain():
    shell("twinkeep alias create same --key web")
    configure("web", "rsa", "same", "ED25519")
    shell("jar cf app.jar message\n" + recipe("jarsigner"))
    assert "jar verified" in shell("jarsigner -verify app.jar")
    shell(
        "openssl req -x509 -newkey rsa -noenc -subj /CN=issuer -keyout issuer.key -out issuer.pem\n"
        "openssl x509 -req -in rsa.csr -CA issuer.pem -CAkey issuer.key | cat - issuer.pem > chain.pem"
    )
    shell("jar cf app.jar message\n" + recipe("jarsigner", key="rsa").replace("rsa.pem", "chain.pem"))
    report = shell("jarsigner -verify -verbose -certs app.jar")
    assert "jar verified" in report and "X.509, CN=issuer" in report, report
    shell("twinkeep key certificate rsa | cmp - chain.pem")


def token_works_as_the_pin():
    configure("web", has_token_file=False)
    shell("printf '#!/bin/sh\\ncat web.token\\n' > askpass; chmod +x askpass")
    shell("export SSH_ASKPASS=./askpass SSH_ASKPASS_REQUIRE=force\n" + recipe("SSH certificate authority"))
    shell("GNUTLS_PIN=$(cat web.token) p11tool --login --test-sign 'pkcs11:token=main;object=web'")
    shell(recipe("jarsigner").replace("-storepass ''", "-storepass:file web.token"))


def handshake(key, version=ssl.TLSVersion.TLSv1_3):
    """Returns the id of the worker that served a new connection."""
    context = ssl.create_default_context(cafile=f"{key}.pem")
    context.maximum_version = version
    plain = socket.create_connection(("127.0.0.1", 443), timeout=30)
    with context.wrap_socket(plain, server_hostname="localhost") as stream:
        stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return int(stream.makefile().read().split()[-1])


@contextmanager
def nginx(key):
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    paths = "".join(f"{kind}_temp_path temp;" for kind in kinds)
    text = recipe("nginx", "nginx", key).replace("http {", f"http {{ access_log off; {paths}")
    Path("nginx.conf").write_text(text.replace("443 ssl;", "443 ssl reuseport; return 200 $pid;"))
    options = ["-p", os.getcwd(), "-c", "nginx.conf", "-e", "stderr", "-g", "daemon off; pid nginx.pid;"]
    program, log = harness.TOOLS / "nginx/usr/sbin/nginx", Path("nginx.log")
    with log.open("w") as file, process(program, *options, stderr=file) as master:
        try:
            eventually(lambda: handshake(key))
            yield master
        finally:
            master.terminate()
            master.wait()
            print(log.read_text(), file=sys.stderr)


@contextmanager
def load(key):
    """Makes handshakes that must all succeed. Yields a function that waits for two more workers to serve."""
    served, stop = [], threading.Event()

    def run(version):
        while not stop.wait(0.01):
            began = time.monotonic()
            served.append((handshake(key, version), time.monotonic() - began))

    def workers(besides=frozenset()):
        start = len(served) + 20

        def seen():
            return {pid for pid, _ in served[start:]} - besides

        eventually(lambda: len(seen()) == 2 or any(client.done() for client in clients))
        return seen()

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(run, version) for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)]
        try:
            yield workers
        finally:
            stop.set()
    for client in clients:
        client.result()
    print(f"{len(served)} handshakes, the slowest in {max(seconds for _, seconds in served):.2f} s")


def nginx_keeps_its_key_until_a_reload_with_the_new_certificate():
    create("next", "EC_P256")
    for key, change in ("rsa", "key rotate rsa"), ("web", "alias update web --key next"):
        configure(key)
        with nginx(key) as master:
            with load(key) as workers:
                first = workers()
                master.send_signal(signal.SIGHUP)
                second = workers(besides=first)
                shell(f"twinkeep {change}")
                master.send_signal(signal.SIGHUP)
                eventually(lambda: "key values mismatch" in Path("nginx.log").read_text())
                # The master replaces workers that exit.
                for worker in second:
                    os.kill(worker, signal.SIGQUIT)
                workers(besides=first | second)
            shell(recipe("OpenSSL", key=key))
            shell(f"twinkeep crypto public-key {key} | cmp - <(openssl x509 -in {key}.pem -noout -pubkey)")
            master.send_signal(signal.SIGHUP)
            eventually(partial(handshake, key))


def nginx_fails_no_handshake_in_an_agent_restart_or_a_zone_loss():
    with nginx("web"), load("web") as workers:
        workers()
        AGENT.kill()
        AGENT.wait()
        STACK.enter_context(agent())
        workers()
        # The agent's zone goes silent for longer than an election and a lease, and then dies.
        shell("kill -STOP $(cat a1/pid)")
        time.sleep(10)
        workers()
        shell("twinkeep dev kill-zone a")
        workers()


with STACK:
    set_up()
    AGENT = STACK.enter_context(agent())
    for check in [
        openssl_signs_and_decrypts,
        ssh_keygen_is_a_ca,
        gnutls_signs_requests,
        jarsigner_embeds_the_stored_chain,
        token_works_as_the_pin,
        nginx_keeps_its_key_until_a_reload_with_the_new_certificate,
        nginx_fails_no_handshake_in_an_agent_restart_or_a_zone_loss,
    ]:
        check()
        print("ok:", check.__name__, flush=True)
