"""Applies a client's instance to its requests, as the CLI does. tests/vectors/contexts.json has the cases."""

import re
from functools import cache
from typing import Any

from .errors import ConfigError

_KEY_FIELDS = ("key_id", "source_key_id", "destination_key_id")


def check(setting: str, instance: object) -> str:
    # `alias/alias/NAME` would be read as an alias without an instance.
    if instance == "alias":
        raise ConfigError(f"{setting} is invalid: give this instance's id instead of its name")
    if not isinstance(instance, str) or not re.fullmatch(r"[\w.-]{1,128}", instance, re.ASCII):
        raise ConfigError(f"{setting} is invalid: give a name or id from `twinkeep instance list`")
    return instance


def apply(instance: str, request: Any) -> None:
    descriptor = request.DESCRIPTOR
    if "instance_id" in descriptor.fields_by_name:
        if request.instance_id:
            return
        # A key implies its instance, and ListAliases refuses to get both.
        if not (descriptor.name == "ListAliasesRequest" and request.key_id):
            request.instance_id = instance
    for field in _alias_fields(descriptor):
        if (name := getattr(request, field)).startswith("alias/"):
            setattr(request, field, f"{instance}/{name}")


@cache
def _alias_fields(descriptor: Any) -> list[str]:
    # In the other calls, an alias is in the instance of its key.
    names = ("alias",) if descriptor.name == "DeleteAliasRequest" else _KEY_FIELDS
    return [name for name in names if name in descriptor.fields_by_name]
