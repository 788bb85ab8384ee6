"""The trusted root and the caller's certificate or token."""

import re
import ssl
from pathlib import Path
from typing import NoReturn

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
        with _fork.current().tls_lock:
            tls = _validate(self._paths)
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


def _validate(paths: dict[str, Path]) -> ssl.SSLContext:
    """Loads the files, or names the faulty one."""

    def refuse_password() -> NoReturn:
        raise ConfigError(f"private_key {paths['private_key']} is encrypted; decrypt it with `openssl pkey`")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    for name in sorted(paths.keys() - {"private_key"}):
        # The caller's own certificate is only parsed. It must not become a trusted root.
        store = context if name == "root" else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            store.load_verify_locations(paths[name])
        except OSError:
            raise ConfigError(f"{name} {paths[name]} is not a PEM certificate") from None
    if "certificate" in paths:
        certificate, key = paths["certificate"], paths["private_key"]
        try:
            context.load_cert_chain(certificate, key, refuse_password)
        except OSError:
            raise ConfigError(f"private_key {key} is not the PEM key of {certificate}") from None
    return context
