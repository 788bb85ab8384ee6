"""What the formats of files and messages share. docs/reference/formats.md defines both."""

import hmac

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .errors import DataLoss, InvalidArgument

KEY_BYTES = 32
TAG_BYTES = 16


def derive(data_key: bytes, label: bytes, context: bytes) -> tuple[AESGCM, bytes]:
    """Returns a cipher and its commitment, by SP 800-108r1 in counter mode with HMAC-SHA-256."""
    fixed = label + b"\0" + context + b"\0\0\2\0"  # 512 bits
    key = hmac.digest(data_key, b"\0\0\0\1" + fixed, "sha256")
    return AESGCM(key), hmac.digest(data_key, b"\0\0\0\2" + fixed, "sha256")


def check_new_key(data_key: bytes, wrapped: bytes, wrapped_bytes_max: int) -> None:
    if len(data_key) != KEY_BYTES or not 1 <= len(wrapped) <= wrapped_bytes_max:
        raise DataLoss("the service did not return a 32-byte data key that fits this format")


def check_unwrapped_key(data_key: bytes) -> bytes:
    if len(data_key) != KEY_BYTES:
        raise invalid(f"the wrapped data key has {len(data_key)} bytes instead of {KEY_BYTES}")
    return data_key


def invalid(text: str) -> InvalidArgument:
    """Returns the same class and reason as the service does for a ciphertext that does not decrypt."""
    error = InvalidArgument(text)
    error.reason = "INVALID_CIPHERTEXT"
    return error
