"""A host from `twinkeep setup` whose clock the test moves, with an agent that runs as a service user.

Run a scenario as root in private network and mount namespaces:
    SCENARIO TWINKEEP_PROGRAM PKCS11_MODULE LIBFAKETIME
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from polling import eventually

DAY = 86_400
CLI, MODULE, FAKETIME = (Path(argument).resolve() for argument in sys.argv[1:4])
ADDRESS = "127.0.1.1"
SETUP = "twinkeep setup --volume kms"
SERVICE_USER = {"user": "nobody", "group": "nogroup", "extra_groups": []}
CLUSTER = f"""
[cluster]
endpoints = [{{ zone = "a", address = "{ADDRESS}:7100" }}]
root = "root.pem"
"""


def remove_stale_semaphores() -> None:
    """libfaketime names them by process id, and another user's process with that id cannot start."""
    for path in Path("/dev/shm").glob("*faketime_*"):
        if not Path("/proc", path.name.rpartition("_")[2]).exists():
            path.unlink(missing_ok=True)


class Host:
    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self.stack = home, stack
        self.ahead = 0
        self.environment = {
            "PATH": f"{home}/bin:{CLI.parent}:{os.environ['PATH']}",
            "HOME": str(home),
            "CREDENTIALS_DIRECTORY": str(home),
            "TWINKEEP_RECOVERY_KEY_FILE": str(home / "owner.age"),
            "LD_PRELOAD": str(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(home / "clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }

    def now(self) -> float:
        return time.time() + self.ahead

    def write(self, name: str, text: str) -> None:
        draft = self.home / f"{name}.new"
        draft.write_text(text)
        draft.replace(self.home / name)

    def run(self, script: str, check: bool = True, **user: Any) -> str:
        """Runs a script with the host's clock, and returns its standard output."""
        remove_stale_semaphores()
        command = ["bash", "-euo", "pipefail", "-c", script]
        ran = subprocess.run(
            command, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, **user
        )
        assert ran.returncode == 0 or not check, (
            f"day {self.ahead // DAY}: {script}\nexit code {ran.returncode}\n{ran.stdout}{ran.stderr}"
        )
        return ran.stdout

    def until(self, script: str) -> str:
        return eventually(lambda: self.run(script), errors=AssertionError, until_true=False, interval=0.5)

    def start(self, name: str, command: str, **user: Any) -> subprocess.Popen[str]:
        """Starts a process that runs until the end of the test, and logs to NAME.log."""
        remove_stale_semaphores()
        with open(f"{name}.log", "w") as log:
            pipe = subprocess.PIPE
            process = subprocess.Popen(
                shlex.split(command),
                env=self.environment,
                stdin=pipe,
                stdout=pipe,
                stderr=log,
                text=True,
                **user,
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def set_up(self) -> None:
        """Follows the install guide, including the off-host copy."""
        self.run(f"""
            openssl rand -hex 32 | install -m 0400 /dev/stdin twinkeep-unseal
            {SETUP} --address {ADDRESS} --backup $HOME/kms/backup \
                --recovery-public-key $(twinkeep operator key --out owner.age)
            sed -i -e 's/^outbound.allow = .*/outbound.allow = ["127.0.0.1:8443"]/' \
                -e '/^local = /a config.doctor.backup-copied-off-host = true' kms/setup/cluster.toml
            twinkeep cluster bootstrap kms/setup/cluster.toml --apply-changes
            cp -a kms/setup off-host
            rm -r kms/setup/recovery
            install -m 0644 kms/setup/cluster/admin/endpoint-root.pem agent/root.pem
        """)

    def stop_node(self) -> None:
        if Path("kms/data").exists() and self.run("flock -n kms/data true || echo running"):
            os.kill(int(Path("kms/twinkeepd.pid").read_text()), signal.SIGKILL)
            self.run("flock -w 60 kms/data flock -w 60 kms/twinkeepd.log true")

    def move_clock(self, ahead: int) -> None:
        """Moves the clock by at least a day, and waits until the node has saved that day's snapshot."""
        before = set(Path("kms/backup/snapshots").glob("*/*.snapshot"))
        self.ahead = ahead
        self.write("clock", f"+{ahead}\n")
        # libfaketime reads the file again after a second, which it counts in whole seconds.
        time.sleep(2)
        eventually(lambda: set(Path("kms/backup/snapshots").glob("*/*.snapshot")) - before)

    def warnings(self) -> list[dict[str, str]]:
        """Returns doctor's warnings, except those that depend on the machine that runs the test."""
        findings = json.loads(self.run("twinkeep doctor --output json", check=False))["findings"]
        ignored = "slow-disk", "node-slow", "disk-fills"
        return [one for one in findings if one["level"] == "WARNING" and one["code"] not in ignored]

    def until_healthy(self) -> None:
        def check() -> None:
            assert not (warnings := self.warnings()), f"day {self.ahead // DAY}: {warnings}"

        eventually(check, errors=AssertionError, until_true=False, interval=0.5)

    def certificate(self, name: str, days: int) -> None:
        self.run(
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days {days} "
            f"-subj /CN={Path(name).name} -addext subjectAltName=IP:127.0.0.1 "
            f"-addext basicConstraints=critical,CA:FALSE -keyout {name}.key -out {name}.pem"
        )

    def start_agent(self, config: str) -> None:
        self.write("agent/agent.toml", config)
        self.run("chown -R nobody:nogroup agent")
        self.start("agent", "twinkeep agent agent/agent.toml", **SERVICE_USER)
        self.until("grep 'the agent is running' agent.log || { cat agent.log; false; }")


@contextmanager
def new_host() -> Iterator[Host]:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.chdir(home)
        os.umask(0o022)
        home.chmod(0o755)
        for directory in "bin", "agent":
            (home / directory).mkdir()
        # The service user may not be allowed into the build directory.
        for program in CLI, CLI.with_name("twinkeepd"), MODULE:
            target = home / "bin" / program.name
            target.touch()
            subprocess.run(["mount", "--bind", program, target], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", target])
        # libfaketime leaves files there when a process is killed.
        subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)
        host = Host(home, stack)
        host.write("clock", "+0\n")
        stack.callback(host.stop_node)
        try:
            host.set_up()
            yield host
        except BaseException:
            for log in [*home.glob("*.log"), *home.glob("kms/*.log")]:
                print(f"== {log.name}", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
            raise
