#!/usr/bin/env python3
"""Record or check the interface of a release.

The interface is a list of facts, one per line: CLI commands, flags and values, configuration keys,
make targets, metrics, the numbers of stored fields, and what the modules in interfaces/ list.
The next release may add facts, and lose only those in tests/release/accepted-breaks.txt.

Run it with the Python of scripts/setup's virtual environment, which has the client's dependencies.
"""

import argparse
import re
import subprocess
import sys
from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import permutations
from pathlib import Path

from interfaces import REQUIRES, Skipped, agent, helm, json_api, python_client, terraform

ROOT = Path(__file__).resolve().parent.parent
RELEASES = ROOT / "tests/release"
# Facts about stored data, which must open in every later release.
STRICT = ("stored ", "agent state-file ", "agent memory-file ")
# The protocol between a node and its HSM agent is not stored, and both ship together.
NOT_STORED = ("pkcs11",)
# The name under which releases recorded the types of a crate that was split off later.
FORMER_CRATE = {"state": "core"}

ALTERNATIVES = re.compile(rf"({REQUIRES}.*: )(--\S+) or (--\S+)")
TYPE = re.compile(r"^\s*(?:pub(?:\(\w+\))? )?(?:struct|enum) (\w+)|^\s*(\w+), \"[^\"]+\", \{", re.M)
NUMBERED = re.compile(
    r"#\[(?:cbor\()?[nb]\((?P<number>\d+)\)[^\]]*\]\s*(?:#\[[^\]]*\]\s*)*"
    r"(?:pub(?:\(\w+\))? )?(?P<name>\w+|\[)"
    r"|^\s*(?P<variant>[A-Z]\w*) = (?P<value>\d+)[,;]",
    re.M,
)


def command_facts(programs: Path, words: list[str]) -> Iterator[str]:
    """Yield the flags, values and subcommands that a command's help lists."""
    program, *arguments = words
    text = subprocess.run(
        [programs / program, "help", *arguments], check=True, capture_output=True, text=True
    ).stdout
    command = " ".join(words)
    yield f"command {command}"
    section = option = ""
    position = 0
    for line in text.splitlines():
        if usage := re.match(r"Usage: (.*)", line):
            required = re.sub(r"\[[^\]]*\]", "", usage[1])
            for flag in re.findall(r"--[\w-]+", required):
                yield f"{REQUIRES}{command}: {flag}"
            for choice in re.findall(r"<(--(?:[^<>]|<[^<>]*>)*)>", required):
                for one, other in permutations(re.findall(r"--[\w-]+", choice), 2):
                    yield f"{REQUIRES}{command}: {one} or {other}"
        elif heading := re.fullmatch(r"(\w[\w ]*):", line):
            section = heading[1]
        elif section == "Examples":
            break
        elif section.lower().endswith("commands"):
            if (name := re.match(r"  ([\w-]+)", line)) and name[1] != "help":
                yield from command_facts(programs, [*words, name[1]])
        elif flags := re.match(r" {2,6}(?:(-\w), )?(--[\w-]+)", line):
            option = flags[2]
            yield from (f"flag {command}: {flag}" for flag in flags.groups() if flag)
        elif section == "Arguments" and re.match(r"  [<\[]", line):
            position += 1
            option = f"argument {position}"
            yield f"flag {command}: {option}"
        for aliases in re.findall(r"\[alias(?:es)?: (--[^\]]*)\]", line):
            yield from (f"flag {command}: {flag}" for flag in aliases.split(", "))
        for variable in re.findall(r"\[env: (\w+)", line):
            yield f"variable {command}: {variable}"
        listed = re.search(r"\[possible values: ([^\]]*)\]", line)
        for value in listed[1].split(", ") if listed else re.findall(r"^ {8,}- ([\w-]+)", line):
            yield f"value {command}: {option} {value}"


def config_facts(source: Path) -> Iterator[str]:
    """Yield the keys of the example configuration, including those that are commented out."""
    section = ""
    for line in (source / "deploy/twinkeepd.example.toml").read_text().splitlines():
        if table := re.fullmatch(r"\[([\w.-]+)\]", line):
            section = table[1]
        elif key := re.match(r"(?:# )?([a-z][\w-]*) = ", line):
            yield f"config {section}.{key[1]}"


def make_facts(source: Path) -> Iterator[str]:
    """Yield the documented make targets."""
    for target in re.findall(r"^([a-z-]+):.*## ", (source / "Makefile").read_text(), re.M):
        yield f"make {target}"


def metric_facts(programs: Path) -> Iterator[str]:
    """Yield the name and type of each metric."""
    table = subprocess.check_output([programs / "twinkeepd", "metrics-table"], text=True)
    for name, kind in re.findall(r"^\| `(\w+)` \| (\w+) \|", table, re.M):
        yield f"metric {name}: {kind}"


def stored_facts(source: Path) -> Iterator[str]:
    """Yield the number of each field and variant in the files that define CBOR records or tables."""
    # Core generates its `Permission` from this file.
    options = (source / "proto/twinkeep/v1/options.proto").read_text()
    for permission, value in re.findall(r"^ *PERMISSION_(\w+) = ([1-9]\d*)[ ;]", options, re.M):
        yield f"stored core Permission.{permission.title().replace('_', '')} = {value}"
    for path in sorted(source.glob("crates/**/src/**/*.rs")):
        name = str(path.relative_to(source))
        crate = Path(name.split("/src/")[0]).name
        text = re.sub(r"//.*", "", path.read_text().split("\n#[cfg(test)]\nmod tests {")[0])
        is_stored = re.search(r"minicbor|closed_set!|enum Table", text)
        if crate in NOT_STORED or "tests" in name or not is_stored:
            continue
        types = [(match.start(), match[1] or match[2]) for match in TYPE.finditer(text)]
        variant = ("", "")
        for match in NUMBERED.finditer(text):
            owner = next((found for at, found in reversed(types) if at < match.start()), "")
            field = match["name"] or match["variant"]
            line = text[text.rfind("\n", 0, match.start() + 1) + 1 : match.start()]
            if re.fullmatch(r" {4}", line) and field[0].isupper():
                variant = (owner, field)
            elif variant[0] == owner:
                owner = ".".join(variant)
            number = match["number"] or match["value"]
            yield f"stored {FORMER_CRATE.get(crate, crate)} {owner}.{field} = {number}"


def interface(source: Path, programs: Path) -> set[str]:
    """Return the facts of a source tree and the programs built from it, except Terraform's."""
    facts = {*config_facts(source), *make_facts(source), *stored_facts(source)}
    for program in ("twinkeep", "twinkeepd"):
        facts.update(command_facts(programs, [program]))
    facts.update(metric_facts(programs), helm.facts(source), python_client.facts(source))
    with json_api.running_node(programs) as node:
        facts.update(json_api.facts(node), agent.facts(programs, node))
    return facts


def breaks(released: set[str], current: set[str]) -> Iterator[str]:
    """Yield each fact that breaks a user of the release: a lost one, or a new requirement."""
    yield from (fact for fact in sorted(released - current) if not fact.startswith(REQUIRES))
    # A new alternative to a flag that was already required breaks nothing.
    pairs = [pair for fact in current if (pair := ALTERNATIVES.fullmatch(fact))]
    harmless = {pair[0] for pair in pairs}
    harmless |= {pair[1] + pair[2] for pair in pairs if pair[1] + pair[3] in released}
    for fact in sorted(current - released - harmless):
        owner = fact.removeprefix(REQUIRES).split(":")[0]
        if fact.startswith(REQUIRES) and released & {owner, f"command {owner}"}:
            yield fact


def problems(broken: list[str], accepted: list[str]) -> Iterator[str]:
    """Yield the breaks that no pattern accepts, and the patterns that accept none."""
    unused = set(accepted)
    for fact in broken:
        patterns = {one for one in accepted if fnmatchcase(fact, one) and not fact.startswith(STRICT)}
        unused -= patterns
        if not patterns:
            yield f"newly {fact}" if fact.startswith(REQUIRES) else f"removed or changed: {fact}"
    yield from (f"accepted-breaks.txt: this line accepts no break: {one}" for one in sorted(unused))


def main() -> None:
    """Print the interface, or compare it with the previous release's."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["record", "check"])
    parser.add_argument("--source", type=Path, default=ROOT)
    parser.add_argument("--programs", type=Path, required=True)
    arguments = parser.parse_args()
    programs = arguments.programs.resolve()
    current = interface(arguments.source, programs)
    if arguments.action == "record":
        print(*sorted(current.union(terraform.facts(programs))), sep="\n")
        return
    baselines = list(RELEASES.glob("*/interface.txt"))
    if len(baselines) != 1:
        sys.exit("Only the previous release keeps its interface.txt: see tests/release/README.md.")
    released = set(baselines[0].read_text().splitlines())
    lines = (RELEASES / "accepted-breaks.txt").read_text().splitlines()
    accepted = [line for line in lines if line and not line.startswith("#")]
    try:
        current.update(terraform.facts(programs))
    except Skipped as reason:
        print(f"skipped: the check of the Terraform schema: {reason}")
        current.update(fact for fact in released if fact.startswith("terraform "))
        accepted = [one for one in accepted if not one.removeprefix(REQUIRES).startswith("terraform ")]
    if found := list(problems(list(breaks(released, current)), accepted)):
        version = baselines[0].parent.name
        sys.exit("\n".join([*found, f"The check against {version} fails: see tests/release/README.md."]))


if __name__ == "__main__":
    main()
