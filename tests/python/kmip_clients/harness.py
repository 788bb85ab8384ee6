"""Follows docs/guides/kmip.md in the directory of a cluster, whose gRPC port is the first argument."""

import os
import re
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

TOOLS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "twinkeep"
GUIDE = (Path(__file__).resolve().parents[3] / "docs/guides/kmip.md").read_text()
os.environ |= {"HOME": os.getcwd(), "AWS_EC2_METADATA_DISABLED": "true"}


def recipe(heading, language):
    return re.search(f"# {heading}\n.*?```{language}\n(.*?)```", GUIDE, re.S)[1]


def run_recipe(heading):
    """Runs a section's Python example, and returns its variables."""
    variables = {}
    exec(recipe(heading, "python"), variables)
    return variables


def shell(script, env=None):
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, env=env, timeout=180)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def server(command, port=None, env=None):
    log = Path(f"{Path(command[0]).name}.log")
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file, env=env) as child:
        try:
            deadline = time.monotonic() + 180
            while port and not is_listening(port):
                assert child.poll() is None and time.monotonic() < deadline, f"{command[0]} did not start"
                time.sleep(0.1)
            yield
        except Exception:
            print(f"{log}: {log.read_text()[-2000:]}", file=sys.stderr)
            raise
        finally:
            child.kill()


def agent(*more_fingerprints):
    """Sets up an agent that prefers zone a."""
    commands = recipe("Set up", "sh").replace("twinkeep access", "twinkeep --as admin access")
    fingerprints = '", "'.join([shell(commands).splitlines()[-1], *more_fingerprints])
    nodes = ", ".join(
        f'{{ zone = "{zone}", address = "127.0.{net}.1:{sys.argv[1]}" }}' for net, zone in enumerate("ab", 1)
    )
    cluster = f'[cluster]\nendpoints = [{nodes}]\nzone = "a"\nroot = "callers/endpoint-root.pem"\n'
    Path("agent.toml").write_text(cluster + recipe("Set up", "toml").replace("FINGERPRINT", fingerprints))
    shell("twinkeep agent --check agent.toml")
    return server(["twinkeep", "agent", "agent.toml"], 5696)
