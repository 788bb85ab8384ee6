"""The agent's configuration keys, as its parser lists them, and the state files that it writes."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from .json_api import TIMEOUT_SECONDS, Node


def expected_names(twinkeep: Path, file: Path, keys: list[str], value: str) -> list[str]:
    """Return the names that the parser offers when it refuses a value. `[]` in keys is an array."""
    for key in reversed(keys[1:]):
        value = f"[{value}]" if key == "[]" else f"{{ {key} = {value} }}"
    file.write_text(f"{keys[0]} = {value}")
    error = subprocess.run([twinkeep, "agent", "--check", file], capture_output=True, text=True).stderr
    names = re.search(r"expected (?:one of )?(`.*`)", error)
    return re.findall(r"`([\w-]+)`", names[1]) if names else []


def table_facts(twinkeep: Path, file: Path, table: list[str]) -> Iterator[str]:
    """Yield the keys of a table and of the tables in it, and the values of enumerations."""
    for name in expected_names(twinkeep, file, [*table, "unknown"], "0"):
        keys = [*table, name]
        owner = f"agent config {'.'.join(keys)}"
        yield owner
        if values := expected_names(twinkeep, file, keys, "'unknown'"):
            yield from (f"{owner} = {value}" for value in values)
        else:
            yield from [*table_facts(twinkeep, file, keys)] or table_facts(twinkeep, file, [*keys, "[]"])


def state_facts(twinkeep: Path, file: Path, node: Node) -> Iterator[str]:
    """Run the Kubernetes plug-in, and yield the layout of the state file and the memory file."""
    key = (node.home / "first-key").read_text()
    file.write_text(f"""
        [cluster]
        endpoints = [{{ address = "{node.grpc_address}" }}]
        root = "callers/endpoint-root.pem"
        certificate = "callers/app.pem"
        private-key = "callers/app.key"
        memory-file = "agent.memory"
        [kubernetes]
        key = "{key}"
        socket = "agent.sock"
        state-file = "agent.json"
    """)
    state_file = node.home / "agent.json"
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with subprocess.Popen([twinkeep, "agent", file], stderr=subprocess.PIPE, text=True) as agent:
        while not state_file.exists() and agent.poll() is None and time.monotonic() < deadline:
            time.sleep(0.05)
        agent.terminate()
        log = agent.communicate()[1]
    if not state_file.exists():
        raise RuntimeError(f"the agent wrote no state file: {log}")
    state = json.loads(state_file.read_text().replace(key, "KEY"))
    for name, value in state.items():
        yield f"agent state-file {name}: {'INDEX' if name == 'state_index' else json.dumps(value)}"
    memory = (node.home / "agent.memory").read_text().replace((node.home / "cluster-id").read_text(), "ID")
    for number, line in enumerate(memory.splitlines(), 1):
        yield f"agent memory-file line {number}: {line}"


def facts(programs: Path, node: Node) -> Iterator[str]:
    """Yield the facts of the agent, which runs in the directory of the node's cluster."""
    twinkeep, file = programs / "twinkeep", node.home / "agent.toml"
    yield from table_facts(twinkeep, file, [])
    yield from state_facts(twinkeep, file, node)
