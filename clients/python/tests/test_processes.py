"""Forks, green threads and the import. Each program runs in its own interpreter."""

import os
import shutil
from pathlib import Path

import pytest
from support import approle, run_python

PATCHES = {
    "threads": "",
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}
FORKED = """
import os, signal, sys, time, traceback

def forked(work):
    if not (child := os.fork()):
        signal.alarm(100)
        try:
            work()
            os._exit(0)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
    return child

def succeed(*children):
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * len(children)
"""


def test_import_changes_nothing_for_other_libraries(cluster):
    source = """
import logging, os, sys, threading
hooks, variables = [], dict(os.environ)
os.register_at_fork = lambda **given: hooks.append(sys._getframe(1).f_globals["__name__"])
import twinkeep
assert dict(os.environ) == variables and threading.active_count() == 1 and not logging.root.handlers
assert not [module for module in hooks if module.startswith("twinkeep")]
twinkeep.Client.from_context(timeout=60).get_caller_identity()
assert "grpc" not in sys.modules and dict(os.environ) == variables
"""
    run_python(cluster, source)


@pytest.mark.parametrize("patch", PATCHES)
def test_parent_and_children_call_before_and_after_forks(cluster, patch):
    source = f"""{PATCHES[patch]}
import threading, twinkeep
{FORKED}
kms = twinkeep.Client.from_context(timeout=60)
key = open(os.environ["TWINKEEP_HOME"] + "/first-key").read()
keys = twinkeep.DataKeys(kms, key)

def use():
    for _ in range(10):
        data = os.urandom(16)
        assert kms.decrypt(kms.encrypt(key, data).ciphertext).plaintext == data
        assert keys.decrypt(keys.encrypt(data)) == data

def child():
    assert kms.state_index >= seen
    use()
    succeed(forked(use))
    with twinkeep.Client.from_context(timeout=60) as new:
        new.get_caller_identity()
    kms.close()

def refused():
    try:
        use()
    except twinkeep.errors.ConfigError as error:
        assert "closed" in str(error)
    else:
        assert False

succeed(forked(use))
use()
seen = kms.state_index
children = [forked(child) for _ in range(3)]
use()
succeed(*children)
use()
kms.close()
succeed(forked(refused))
"""
    run_python(cluster, source)


def test_child_works_whatever_the_parents_threads_were_doing(cluster):
    source = f"""import threading, twinkeep
{FORKED}
kms, stop = twinkeep.Client.from_context(timeout=60), threading.Event()

def busy():
    while not stop.is_set():
        kms.generate_random(8)
        with twinkeep.Client.from_context(timeout=60) as connecting:
            connecting.generate_random(8)

threads = [threading.Thread(target=busy) for _ in range(2)]
threading.excepthook = lambda error: (print(error), os._exit(1))
[thread.start() for thread in threads]
for _ in range(10):
    succeed(forked(lambda: kms.generate_random(8)))
stop.set()
"""
    run_python(cluster, source)


@pytest.mark.parametrize("patch", ["gevent", "eventlet"])
@pytest.mark.parametrize("when", ["first", "last"])
def test_waiting_call_lets_other_green_threads_run(cluster, patch, when):
    source = f"""{PATCHES[patch] if when == "first" else ""}
import twinkeep
kms = twinkeep.Client.from_context(timeout=60)
{PATCHES[patch] if when == "last" else ""}
from {patch} import spawn

def wait():
    try:
        kms.get_caller_identity(min_state_index=1 << 40)
    except twinkeep.errors.ConfigError:
        events.append("closed")

def call():
    kms.get_caller_identity()
    events.append("called")
    if len(events) == 20:
        kms.close()

events = []
threads = [spawn(wait), *(spawn(call) for _ in range(20))]
[(getattr(thread, "get", None) or thread.wait)() for thread in threads]
assert events == ["called"] * 20 + ["closed"], events
"""
    run_python(cluster, source)


def test_children_share_the_parents_login_and_renew_it(cluster):
    login = approle(cluster, "forking", "--ttl 1h", "--uses 1")
    source = f"""import dataclasses, twinkeep
{FORKED}
login = twinkeep.Login(role_id=sys.argv[1], secret_id_file=sys.argv[2])
kms = twinkeep.Client.from_context(login=login, timeout=60)
first = kms.get_caller_identity()

def child():
    assert kms.get_caller_identity().credential_id == first.credential_id

succeed(forked(child), forked(child))
# An idle child's copy of the token looks expired although the parent has renewed the token.
session = kms._pool.session
old = session._token
earlier = dict(expires=old.expires - 7200, expires_unix_ms=old.expires_unix_ms - 7200_000)
session._token = dataclasses.replace(old, **earlier)
session._due = 0
succeed(forked(child))
"""
    run_python(cluster, source, login._values["role_id"], cluster.home / "forking.secret")


def test_child_signs_in_again_and_renews_the_certificate_without_its_parent(cluster):
    login = approle(cluster, "orphan", "--ttl 2s --max-ttl 2s")
    shutil.copy(cluster.home / "callers/app.pem", "app.pem")
    source = f"""import twinkeep
from twinkeep import _context, _pool, _renewal
{FORKED}
_pool.RELOAD_S = 0.05
login = twinkeep.Login(role_id=sys.argv[1], secret_id_file=sys.argv[2])
settings = _context.load(None, None) | dict(certificate="app.pem")
clients = [
    twinkeep.Client.from_context(login=login, timeout=60),
    twinkeep.Client(**settings, renew_certificate=True, timeout=60),
]
firsts = [kms.get_caller_identity().credential_id for kms in clients]

def child():
    _renewal.DUE = (0, 0)
    for kms, first in zip(clients, firsts):
        while kms.get_caller_identity().credential_id == first:
            time.sleep(0.05)

pid = forked(child)
[kms.close() for kms in clients]
succeed(pid)
"""
    run_python(cluster, source, login._values["role_id"], cluster.home / "orphan.secret")
    assert Path("app.pem").read_text() != (cluster.home / "callers/app.pem").read_text()
    assert sorted(os.listdir()) == ["app.pem", "app.pem.previous"]
