"""Exceptions from signal handlers, such as a task's time limit, and from starting a thread."""

import sys
import threading
from functools import partial
from itertools import count

import pytest
from support import ScriptedNode

import twinkeep
from twinkeep import _cache, _runtime, _session


class Interrupted(BaseException):
    pass


def interrupt(run, at):
    """Raises at an entry to or exit from a function, where handlers run. Returns whether it did."""
    events = count()

    def profile(frame, event, argument):
        # A `with` of a lock that is written in C cannot be interrupted before it releases the lock.
        if event != "c_call" and next(events) == at:
            raise Interrupted

    sys.setprofile(profile)
    try:
        run()
    except Interrupted:
        return True
    finally:
        sys.setprofile(None)
    return False


def finishes(run):
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(30)
    return not thread.is_alive()


def test_interrupted_fetch_leaves_the_cache_usable():
    for at in count():
        cache = _cache.Cache(1)
        fetch = partial(cache.fetch, "key", lambda: "value")
        if not interrupt(fetch, at):
            break
        assert not cache.is_fetching("key") and finishes(fetch), at
    assert at > 3


def test_interrupted_call_leaves_the_session_usable():
    for at in count():
        session = _session.Session(twinkeep.Login(role_id="r", secret_id="s"), None)
        if not interrupt(partial(session.acquire, print), at):
            break
        assert finishes(partial(session.release, print)), at
    assert at > 3


def test_interrupted_wait_does_not_block_the_thread_that_wakes_it():
    class Call:
        response = None

        def __init__(self, wake):
            wakers.append(wake)
            self.step = partial(next, iter([0.001, None]))

        def __enter__(self):
            return self

        def __exit__(self, *_):
            pass

    for at in count():
        wakers = []
        if not interrupt(partial(_runtime.wait, Call), at):
            break
        assert all(map(finishes, wakers)), at
    assert at > 3


@pytest.mark.parametrize("failing", [0, 1])
def test_interrupted_first_call_is_followed_by_a_full_start(pki, monkeypatch, failing):
    def respond(_):
        is_login = node.requests[-1].DESCRIPTOR.name == "LoginRequest"
        return {"token": "t", "details": {"ttl_s": 3600}} if is_login else {}

    def start(thread, real=threading.Thread.start):
        if thread.name == "twinkeep-pool" and next(starts) == failing:
            raise RuntimeError("can't start new thread")
        real(thread)

    node, starts = ScriptedNode(pki, respond), count()
    monkeypatch.setattr(threading.Thread, "start", start)
    login = twinkeep.Login(role_id="r", secret_id="s")
    with twinkeep.Client(f"127.0.0.1:{node.port}", root=pki / "node.pem", login=login, discover=False) as kms:
        with pytest.raises(RuntimeError):
            kms.get_caller_identity()
        kms.get_caller_identity(timeout=30)
    node.server.stop(0)
