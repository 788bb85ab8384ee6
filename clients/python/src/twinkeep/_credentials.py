"""The trusted root and the caller's certificate or token."""

import re
import secrets
import ssl
import tempfile
from contextlib import ExitStack
from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from . import _fork
from ._files import StrPath, as_path, read_text
from .errors import ConfigError

TOKEN_BYTES_MAX = 16 << 10
Metadata = tuple[tuple[str, str], ...]


class Credentials:
    def __init__(
        self,
        root: StrPath,
        certificate: StrPath | None,
        private_key: StrPath | None,
        token: str | None,
        token_file: StrPath | None,
        has_login: bool,
    ) -> None:
        if (certificate is None) != (private_key is None):
            raise ConfigError("certificate and private_key must be given together")
        if sum(value is not None for value in (certificate, token, token_file)) + has_login != 1:
            raise ConfigError(
                "give exactly one of certificate (with private_key), token, token_file and login"
            )
        self._paths = {"root": as_path("root", root)}
        if certificate is not None and private_key is not None:
            self._paths["private_key"] = as_path("private_key", private_key)
            self._paths["certificate"] = as_path("certificate", certificate)
        self._token_file = None if token_file is None else as_path("token_file", token_file)
        self._pems: dict[str, bytes] = {}
        self.tls: ssl.SSLContext
        self.metadata = () if token is None else authorization("token", token)
        self.reload()

    def reload(self) -> bool:
        """Reads the files again and returns whether TLS changed. Invalid files replace nothing."""
        if self._token_file:
            # The error omits the path, in case the token itself was passed as one.
            self.metadata = authorization("token_file", read_text(self._token_file, "token_file"))
        pems = self._read_pems()
        if pems == self._pems:
            return False
        with _fork.current().tls_lock, ExitStack() as copies:
            tls = _validate(self._paths, pems, copies)
        # The ssl module loads only files, so it may have seen other contents.
        if pems != self._read_pems():
            raise ConfigError("the certificate files changed while they were being read; try again")
        self.tls, self._pems = tls, pems
        return True

    def _read_pems(self) -> dict[str, bytes]:
        return {name: read_text(path, f"{name} {path}").encode() for name, path in self._paths.items()}


def authorization(setting: str, token: str) -> Metadata:
    if not isinstance(token, str) or not re.fullmatch(rf"[!-~]{{1,{TOKEN_BYTES_MAX}}}", token.strip()):
        raise ConfigError(
            f"{setting} must hold one token: 1 to {TOKEN_BYTES_MAX} ASCII characters, no spaces"
        )
    return (("authorization", f"Bearer {token.strip()}"),)


def _validate(paths: dict[str, Path], pems: dict[str, bytes], copies: ExitStack) -> ssl.SSLContext:
    """Loads the files, or names the faulty one."""
    copy_password = secrets.token_hex(32).encode()

    def loadable(name: str) -> Path:
        """Returns the file, or a copy in UTF-8: the ssl module loads only files, and no UTF-16."""
        pem = pems[name]
        if paths[name].read_bytes().endswith(pem):
            return paths[name]
        copy = Path(copies.enter_context(tempfile.TemporaryDirectory()), name)
        copy.write_bytes(_encrypted(pem, copy_password) if name == "private_key" else _certificates(pem))
        return copy

    def password() -> bytes:
        if b"ENCRYPTED" in pems["private_key"]:
            raise ConfigError(
                f"private_key {paths['private_key']} is encrypted; decrypt it with `openssl pkey`"
            )
        return copy_password

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    for name in sorted(paths.keys() - {"private_key"}):
        # The caller's own certificate is only parsed. It must not become a trusted root.
        store = context if name == "root" else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            store.load_verify_locations(loadable(name))
        except OSError:
            raise ConfigError(f"{name} {paths[name]} is not a PEM certificate") from None
    if "certificate" in paths:
        certificate, key = paths["certificate"], paths["private_key"]
        try:
            context.load_cert_chain(loadable("certificate"), loadable("private_key"), password)
        except (OSError, ValueError, UnsupportedAlgorithm):
            raise ConfigError(f"private_key {key} is not the PEM key of {certificate}") from None
    return context


def _certificates(pem: bytes) -> bytes:
    """Leaves out a private key in the same file."""
    return b"\n".join(re.findall(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----", pem))


def _encrypted(pem: bytes, password: bytes) -> bytes:
    """Returns a private key that is safe to write to a temporary file."""
    try:
        key = serialization.load_pem_private_key(pem, None)
    except TypeError:  # It is already encrypted.
        return pem
    encryption = serialization.BestAvailableEncryption(password)
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
