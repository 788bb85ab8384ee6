#!/usr/bin/env python3
"""Count the disk syncs that a write waits for in a row.

usage: slow_syncs.py [TOPOLOGY]

Starts a development cluster with the programs on PATH, delays every sync of every node by 0.4 s, and
divides each write's extra time by that delay. The delay hides CPU time, so any build will do.
"""

import fcntl
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

DELAY_S, WRITES = 0.4, 15
# Not a multiple of the nodes' timers, so that the writes meet them in every phase.
IDLE_S = 1.37


def twinkeep(*arguments: str) -> None:
    subprocess.run(["twinkeep", *arguments], check=True, stdout=subprocess.DEVNULL)


def median_s(write: Callable[[], None], pause_s: float) -> float:
    times = []
    for _ in range(WRITES):
        time.sleep(pause_s)
        began = time.monotonic()
        write()
        times.append(time.monotonic() - began)
    return statistics.median(times)


def measure(home: Path) -> None:
    twinkeep("secret", "create", "counted", "--random")
    writes = {
        "CreateKey": lambda: twinkeep("key", "create", "--spec", "AES_256"),
        "PutSecretValue": lambda: twinkeep("secret", "put", "counted", "--random"),
    }
    undelayed = {name: median_s(write, 0) for name, write in writes.items()}
    with ExitStack() as delays:
        for config in home.glob("**/twinkeepd.toml"):
            control = config.with_name("sync-delay")
            control.write_text(str(round(DELAY_S * 1000)))
            fcntl.flock(delays.enter_context(control.open()), fcntl.LOCK_EX)
        for name, write in writes.items():
            busy, idle = ((median_s(write, pause) - undelayed[name]) / DELAY_S for pause in (0, IDLE_S))
            print(f"{name}: {busy:.1f} syncs back to back, {idle:.1f} after a pause", flush=True)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder, "cluster")
        os.environ["TWINKEEP_HOME"] = str(home)
        os.environ.pop("TWINKEEP_CONFIG", None)
        topology = sys.argv[1] if sys.argv[1:] else "2+2+1"
        # With the default timing, a vote that takes this long to sync arrives too late.
        twinkeep("dev", "up", "--sync-delay", "--timing-profile", "wide-area", "--topology", topology)
        try:
            measure(home)
        finally:
            twinkeep("dev", "down")


if __name__ == "__main__":
    main()
