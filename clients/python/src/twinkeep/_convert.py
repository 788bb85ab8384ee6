"""Converts between Python values and protobuf messages.

Arguments are checked here because protobuf's own errors can quote the value, which may be secret.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from . import types
from ._omitted import Omitted
from ._schema import enum_names, message_class
from .errors import InvalidArgument

_PAIRS = ("ContextPair", "Tag")
_OPTIONAL_MESSAGES = ("SecretRotation",)


def to_message(descriptor: Any, values: Mapping[str, Any]) -> Any:
    fields = descriptor.fields_by_name
    encoded = {name: _encode_field(fields[name], value) for name, value in values.items()}
    return message_class(descriptor.full_name)(**encoded)


def from_message(message: Any) -> Any:
    cls = getattr(types, message.DESCRIPTOR.name)
    fields = message.DESCRIPTOR.fields_by_name
    return cls(**{name: _decode_field(fields[name], message) for name in cls.__slots__})


def _is_repeated(field: Any) -> bool:
    # Neither `label` nor `is_repeated` exists in all supported protobuf versions.
    return isinstance(field.default_value, list)


def _wrong_type(field: Any, expected: str, value: object) -> InvalidArgument:
    hint = "; use str.encode()" if expected == "bytes" and isinstance(value, str) else ""
    return InvalidArgument(f"{field.name} must be {expected}, not {type(value).__name__}{hint}")


def _encode_field(field: Any, value: Any) -> Any:
    if value is None and (field.message_type or field.containing_oneof):
        return None
    if field.message_type and field.message_type.name in _PAIRS:
        if not isinstance(value, Mapping):
            raise _wrong_type(field, "a mapping", value)
        expected = "a mapping of str to str"
        return [
            {"key": _text(field, k, expected), "value": _text(field, v, expected)} for k, v in value.items()
        ]
    if not _is_repeated(field):
        encoded = _encode(field, value)
        if not encoded and not isinstance(value, Omitted) and field.full_name in types._NOT_EMPTY:
            raise InvalidArgument(f"{field.name} is {encoded!r}; give a value, or omit the argument")
        return encoded
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise _wrong_type(field, "a list", value)
    return [_encode(field, item) for item in value]


def _text(field: Any, value: object, expected: str) -> str:
    if not isinstance(value, str):
        raise _wrong_type(field, expected, value)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise InvalidArgument(f"{field.name} is not valid Unicode") from None
    return value


def _encode(field: Any, value: Any) -> Any:
    match field.type:
        case field.TYPE_STRING:
            return _text(field, value, "str")
        case field.TYPE_BYTES:
            if not isinstance(value, bytes | bytearray | memoryview):
                raise _wrong_type(field, "bytes", value)
            return bytes(value)
        case field.TYPE_BOOL:
            if not isinstance(value, bool):
                raise _wrong_type(field, "bool", value)
            return value
        case field.TYPE_ENUM:
            names = enum_names(field.enum_type)
            wanted = _text(field, value, "str").upper().replace("-", "_")
            for number, name in names.items():
                if name == wanted:
                    return number
            raise InvalidArgument(f"{field.name} must be one of {', '.join(list(names.values())[1:])}")
        case field.TYPE_INT32:
            if isinstance(value, bool) or not isinstance(value, int) or not -(1 << 31) <= value < 1 << 31:
                raise InvalidArgument(f"{field.name} must be an integer from -2**31 to 2**31 - 1")
            return value
        case field.TYPE_MESSAGE:
            return _encode_message(field, value)
    bits = 64 if field.type == field.TYPE_UINT64 else 32
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 1 << bits:
        raise InvalidArgument(f"{field.name} must be an integer from 0 to 2**{bits} - 1")
    return value


def _encode_message(field: Any, value: Any) -> Any:
    cls = getattr(types, field.message_type.name)
    if not isinstance(value, cls):
        raise _wrong_type(field, f"twinkeep.types.{cls.__name__}", value)
    values = {name: getattr(value, name) for name in cls.__slots__}
    for oneof in field.message_type.oneofs:
        chosen = [option.name for option in oneof.fields if values.get(option.name) is not None]
        if len(chosen) > 1:
            raise InvalidArgument(f"{field.name} takes only one of {', '.join(chosen)}")
    return to_message(field.message_type, values)


def _decode_field(field: Any, message: Any) -> Any:
    value = getattr(message, field.name)
    is_optional = field.message_type and field.message_type.name in _OPTIONAL_MESSAGES
    if (is_optional or field.containing_oneof) and not message.HasField(field.name):
        return None
    if field.message_type and field.message_type.name in _PAIRS:
        return {pair.key: pair.value for pair in value}
    return [decode(field, item) for item in value] if _is_repeated(field) else decode(field, value)


def decode(field: Any, value: Any) -> Any:
    """Converts one value of a field."""
    if field.enum_type:
        return enum_names(field.enum_type).get(value, f"UNKNOWN_{value}")
    return from_message(value) if field.message_type else value
