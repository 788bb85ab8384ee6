"""The values of the Helm chart, from its schema."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import REQUIRES


def value_facts(owner: str, schema: dict[str, Any], definitions: dict[str, Any]) -> Iterator[str]:
    """Yield the types of a value and of everything in it."""
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    yield owner
    types = schema["type"]
    yield from (f"{owner}: {name}" for name in ([types] if isinstance(types, str) else types))
    members = dict(schema.get("properties", {}))
    for name in schema.get("required", []):
        yield f"{REQUIRES}{owner}: {name}"
        for pattern, member in schema.get("patternProperties", {}).items():
            if re.search(pattern, name):
                members[name] = member
    for name, keyword in (("*", "additionalProperties"), ("[]", "items")):
        if isinstance(schema.get(keyword), dict):
            members[name] = schema[keyword]
    for name, member in members.items():
        yield from value_facts(f"{owner}.{name}", member, definitions)


def facts(source: Path) -> Iterator[str]:
    """Yield the facts of the chart in a source tree."""
    schema = json.loads((source / "deploy/helm/twinkeep/values.schema.json").read_text())
    yield from value_facts("helm values", schema, schema["definitions"])
