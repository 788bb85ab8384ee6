"""Prepares a request, with its idempotency token and checksums, and checks responses to it."""

import secrets
from enum import Enum
from functools import cache
from typing import Any

import google_crc32c
from google.protobuf.message import DecodeError

from . import _instance
from ._convert import to_message
from ._schema import POOL, message_class
from .errors import DataLoss, Error, InvalidArgument, ResourceExhausted

# By their first bytes: what Decrypt cannot read, and what can.
_OTHER_FORMATS = {
    b"\xcdTWKFILE": "this is a file from `twinkeep encrypt` or encrypt_file; use decrypt_file",
    b"\xcf\x01\x01\x00": "this is a message under a data key; use DataKeys.decrypt",
}


class Kind(Enum):
    """A class of calls: the default timeout, and the shortest and longest hedge delay, in seconds."""

    CRYPTO = (5.0, 0.05, 0.25)
    BATCH = (10.0, 0.1, 1.0)
    READ = (10.0, 0.05, 0.25)
    WRITE = (30.0, 0.3, 1.0)


# For calls that may generate an RSA key, which takes seconds in an HSM.
_KEY_GENERATION = (60.0, 0.6, 2.0)


def prepare(name: str, kind: Kind, values: dict[str, Any], instance: str | None) -> Any:
    """Returns a method's request message, with the client's instance and with checksums."""
    message = to_message(POOL.FindMethodByName(name).input_type, values)
    if "idempotency_token" in values and not message.idempotency_token:
        message.idempotency_token = secrets.token_bytes(16)
    for item in message.items if kind is Kind.BATCH else [message]:
        if instance:
            _instance.apply(instance, item)
        for field in _checksummed(item.DESCRIPTOR):
            if data := getattr(item, field):
                setattr(item, f"{field}_crc32c", _crc32c(data))
    return message


class Request:
    """Every attempt of a call sends the same bytes, and so the same idempotency token."""

    def __init__(self, name: str, kind: Kind, message: Any, state_index: int) -> None:
        method = POOL.FindMethodByName(name)
        self.kind = kind
        self.name: str = method.name
        self.path = f"/{method.containing_service.full_name}/{method.name}"
        is_slow = self.name.startswith(("CreateKey", "GenerateDataKeyPair"))
        self.timeout, self.hedge_min, self.hedge_max = _KEY_GENERATION if is_slow else kind.value

        message.min_state_index = max(message.min_state_index, state_index)
        self.token: bytes = getattr(message, "idempotency_token", b"")
        self.body: bytes = message.SerializeToString()
        self.message = message
        self._response_class = message_class(method.output_type.full_name)

    def parse(self, body: bytes) -> Any:
        """Returns the response message, or raises DataLoss."""
        try:
            response = self._response_class.FromString(body)
        except DecodeError:
            raise DataLoss("the response does not decode") from None
        if self.kind is not Kind.BATCH:
            _check(self.message, response)
            return response
        if len(response.results) != len(self.message.items):
            raise DataLoss("the response does not have one result for each item")
        for item, result in zip(self.message.items, response.results, strict=True):
            if result.HasField("ok"):
                _check(item, result.ok)
        return response


def explain(error: Error, request: Any) -> None:
    """Says what a refused ciphertext is. Only the service may refuse it: RSA's can start with any bytes."""
    if isinstance(error, InvalidArgument | ResourceExhausted):
        for magic, hint in _OTHER_FORMATS.items():
            if getattr(request, "ciphertext", b"").startswith(magic):
                error.args = (f"{hint} ({error.args[0]})",)


def _crc32c(data: bytes) -> int:
    return int(google_crc32c.value(data))


@cache
def _checksummed(descriptor: Any) -> list[str]:
    names = descriptor.fields_by_name
    return [name for name in names if f"{name}_crc32c" in names]


def _check(request: Any, response: Any) -> None:
    for field in _checksummed(request.DESCRIPTOR):
        if request.HasField(f"{field}_crc32c") and not getattr(response, f"verified_{field}_crc32c"):
            raise DataLoss(f"the service did not verify the checksum of {field}")
    for field in _checksummed(response.DESCRIPTOR):
        if _crc32c(getattr(response, field)) != getattr(response, f"{field}_crc32c"):
            raise DataLoss(f"{field} does not match its checksum")
