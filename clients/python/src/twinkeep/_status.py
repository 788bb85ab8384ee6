"""Turns gRPC statuses into exceptions."""

import base64
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from google.protobuf.message import DecodeError

from . import errors
from ._convert import decode
from ._schema import message_class
from ._stream import Stream

# By gRPC status code. The other codes are Internal.
_CLASSES: dict[int, type[errors.Error]] = {
    3: errors.InvalidArgument,
    4: errors.DeadlineExceeded,
    5: errors.NotFound,
    6: errors.AlreadyExists,
    7: errors.PermissionDenied,
    8: errors.ResourceExhausted,
    9: errors.FailedPrecondition,
    10: errors.Aborted,
    11: errors.ResourceExhausted,
    12: errors.Unimplemented,
    14: errors.Unavailable,
    15: errors.DataLoss,
    16: errors.Unauthenticated,
}


@dataclass(frozen=True)
class Failure:
    """A failed attempt."""

    error: errors.Error
    is_transport: bool = False
    """The connection failed, as opposed to the service refusing the call."""
    maybe_done: bool = False


def from_stream(stream: Stream) -> Failure:
    if broken := stream.broken:
        if broken.is_tls:
            hint = "check root, the endpoint's name, and the caller certificate's issuer and expiry"
            return Failure(errors.TlsError(f"TLS failed; {hint}: {broken.text}"), is_transport=True)
        return Failure(errors.Unavailable(broken.text), is_transport=True, maybe_done=broken.was_sent)
    metadata = {name.decode("latin-1"): value.decode("latin-1") for name, value in stream.headers.items()}
    code = int(metadata["grpc-status"])
    text = unquote(metadata.get("grpc-message", "")) or f"gRPC status {code}"
    request_id = metadata.get("x-twinkeep-request-id")
    reason = _reason(metadata.get("grpc-status-details-bin", ""))
    error = _CLASSES.get(code, errors.Internal)(text)
    is_ambiguous = isinstance(error, errors.Unavailable | errors.Internal)
    if is_ambiguous and not request_id and reason == "UNSPECIFIED":
        # A proxy, or the node's HTTP/2 server, has responded instead of the service.
        return Failure(errors.Unavailable(text), is_transport=True, maybe_done=True)
    error.reason, error.request_id = reason, request_id
    delay_ms = metadata.get("grpc-retry-pushback-ms") or metadata.get("retry-after-ms", "")
    if delay_ms.isdecimal():
        error.retry_after = int(delay_ms) / 1000 or None
    return Failure(error, maybe_done=is_ambiguous and "x-twinkeep-not-done" not in metadata)


def from_item(item: Any) -> errors.Error:
    """Converts the error of a batch item."""
    error = _CLASSES.get(item.code, errors.Internal)(item.message)
    error.reason = decode(item.DESCRIPTOR.fields_by_name["reason"], item.reason)
    error.retry_after = item.retry_after_ms / 1000 or None
    return error


def _reason(header: str) -> Any:
    with suppress(DecodeError, ValueError):
        details = base64.b64decode(header + "==")  # gRPC omits the padding.
        for detail in message_class("standard.Status").FromString(details).details:
            if detail.type_url.endswith("/google.rpc.ErrorInfo"):
                return message_class("standard.ErrorInfo").FromString(detail.value).reason
    return "UNSPECIFIED"
