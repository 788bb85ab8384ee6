"""Exceptions. The class follows the gRPC status code, and `Error.reason` gives the exact cause."""

from dataclasses import dataclass
from typing import Literal

from .types import ErrorReason


class Error(Exception):
    """The base class of this package's exceptions."""

    reason: ErrorReason = "UNSPECIFIED"
    """The service's stable reason. Local errors have UNSPECIFIED, or INVALID_CIPHERTEXT for damaged data."""
    request_id: str | None = None
    """Identifies the call in the audit log."""
    address: str | None = None
    """The node that the failed attempt went to."""
    retry_after: float | None = None
    """Seconds after which the service expects a retry to succeed."""
    outcome_unknown: bool = False
    """Whether a failed write may still take effect. Repeat it with `idempotency_token`."""
    idempotency_token: bytes = b""
    """The token of a failed write."""

    def __str__(self) -> str:
        text = super().__str__()
        if self.reason != "UNSPECIFIED":
            text += f" [{self.reason}]"
        if self.outcome_unknown:
            text += "; the write may have taken effect: repeat it with this error's idempotency_token"
        return text


class ConfigError(Error):
    """A setting or file is invalid, or the client was closed."""


class TlsError(Error):
    """No TLS connection could be set up because of a certificate."""


class InvalidArgument(Error, ValueError):
    """An argument is invalid, or a ciphertext does not decrypt."""


class Unauthenticated(Error):
    """The certificate or token is unknown, expired or revoked."""


class PermissionDenied(Error):
    """The caller lacks the permission, or may not know whether the resource exists."""


class NotFound(Error):
    """The resource does not exist."""


class AlreadyExists(Error):
    """The name is taken."""


class FailedPrecondition(Error):
    """The state of the key, secret or instance does not allow the call."""


class Aborted(Error):
    """A compare-and-set failed, or a concurrent change interfered."""


class ResourceExhausted(Error):
    """A size limit, quota or rate limit was exceeded."""


class Unavailable(Error):
    """No node could serve the call."""


class DeadlineExceeded(Unavailable):
    """No node served the call within its timeout."""


class DataLoss(Error):
    """A request or response did not match its checksum."""


class Unimplemented(Error):
    """The node is too old for this call."""


class Internal(Error):
    """The service failed. The node's log has the cause under `request_id`."""


@dataclass(frozen=True)
class FailedItem:
    """A failed batch item. Unlike an exception it is false, so `all(kms.verify_batch(...))` is safe."""

    error: Error

    def __bool__(self) -> Literal[False]:
        return False
