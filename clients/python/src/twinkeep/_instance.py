"""Applies a client's instance to its requests, as the CLI does. tests/vectors/contexts.json has the cases."""

import re
from functools import cache
from typing import Any

from ._schema import POOL, message_class
from .errors import ConfigError


def check(setting: str, instance: object) -> str:
    # `alias/alias/NAME` would be read as an alias without an instance.
    if instance == "alias":
        raise ConfigError(f"{setting} is invalid: give this instance's id instead of its name")
    if not isinstance(instance, str) or not re.fullmatch(r"[\w.-]{1,128}", instance, re.ASCII):
        raise ConfigError(f"{setting} is invalid: give a name or id from `twinkeep instance list`")
    return instance


def apply(instance: str, request: Any) -> None:
    fields = _locating_fields(request.DESCRIPTOR)
    keys = [field for field, role in fields.items() if role == "key"]
    for field in fields.keys() - keys:
        if getattr(request, field):
            return
        if fields[field] == "instance" or not any(getattr(request, key) for key in keys):
            setattr(request, field, instance)
    for field in keys:
        if (name := getattr(request, field)).startswith("alias/"):
            setattr(request, field, f"{instance}/{name}")


@cache
def _locating_fields(descriptor: Any) -> dict[str, str]:
    """Returns the fields that have the option `locates`, with its value."""
    locates = POOL.FindExtensionByName("twinkeep.v1.locates")
    parse = message_class("google.protobuf.FieldOptions").FromString
    options = {field.name: parse(field.GetOptions().SerializeToString()) for field in descriptor.fields}
    return {name: one.Extensions[locates] for name, one in options.items() if one.HasExtension(locates)}
