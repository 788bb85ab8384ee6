"""Renews the caller's certificate and replaces its file. The pool then loads the file like any other."""

import os
import random
import stat
import tempfile
import time
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from ._files import read_text
from ._fork import Closed
from ._node import log
from ._session import TIMEOUT_S, Send
from .errors import ConfigError, Error

# The share of a certificate's lifetime after which it is renewed. Processes that share a file differ in
# it, so that usually only one of them renews.
DUE = (0.5, 0.6)
# The cluster starts a certificate's validity this long before it issues the certificate.
BACKDATED_S = 300
PAUSE_MIN_S = 10.0
PAUSE_MAX_S = 600.0


class Renewal:
    def __init__(self, certificate: Path, private_key: Path) -> None:
        if "PRIVATE KEY" in read_text(certificate, f"certificate {certificate}"):
            raise ConfigError(f"renew_certificate replaces {certificate}, so move the key to another file")
        self._certificate, self._private_key = certificate, private_key

    def run(self, send: Send, closed: Closed) -> None:
        share, pause = random.uniform(*DUE), PAUSE_MIN_S
        while not closed.is_set():
            try:
                if self._is_due(share):
                    self._renew(send)
                    pause = min(2 * pause, PAUSE_MAX_S)
                else:
                    pause = PAUSE_MIN_S
            except (Error, OSError, ValueError, TypeError, UnsupportedAlgorithm) as error:
                if not closed.is_set():
                    log.warning("cannot renew the certificate %s: %s", self._certificate, error)
                pause = min(2 * pause, PAUSE_MAX_S)
            closed.wait(pause * random.uniform(0.5, 1))

    def _is_due(self, share: float) -> bool:
        certificate = x509.load_pem_x509_certificate(read_text(self._certificate, "certificate").encode())
        start = certificate.not_valid_before_utc.timestamp() + BACKDATED_S
        end = certificate.not_valid_after_utc.timestamp()
        return time.time() >= start + (end - start) * share

    def _renew(self, send: Send) -> None:
        (path, old), pid = self._target(), os.getpid()
        # The new file comes first: a caller may have only so many certificates, even if none was saved.
        descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
        try:
            with open(descriptor, "w", encoding="utf-8") as file:
                if hasattr(os, "fchown"):
                    os.fchown(descriptor, old.st_uid, old.st_gid)
                # Not by name, because another user of the directory could put a link there.
                os.chmod(descriptor if os.chmod in os.supports_fd else name, stat.S_IMODE(old.st_mode))
                response = send("CredentialService.RenewCertificate", {"csr_pem": self._csr()}, (), TIMEOUT_S)
                self._check(response.certificate_chain_pem)
                file.write(response.certificate_chain_pem)
                file.flush()
                os.fsync(descriptor)
            os.replace(name, path)
        finally:
            # A green thread that a fork has copied must leave its parent's file alone.
            if os.getpid() == pid:
                Path(name).unlink(missing_ok=True)
        log.info("renewed the certificate %s", self._certificate)
        if response.warning:
            log.warning("the certificate %s was not extended: %s", self._certificate, response.warning)

    def _target(self) -> tuple[Path, os.stat_result]:
        """Returns the file to replace, and its status."""
        named = self._certificate.lstat()
        if not stat.S_ISLNK(named.st_mode):
            return self._certificate, named
        # That user could make root overwrite any certificate.
        if named.st_uid != 0 and os.geteuid() == 0:
            raise ConfigError(
                "it is another user's symbolic link; give the file's own path, or run as that user"
            )
        path = Path(os.path.realpath(self._certificate))
        return path, path.stat()

    def _check(self, chain: str) -> None:
        """Keeps a response that could not be used from replacing a certificate that works."""
        key = serialization.load_pem_private_key(read_text(self._private_key, "private_key").encode(), None)
        if x509.load_pem_x509_certificate(chain.encode()).public_key() != key.public_key():
            raise ConfigError("the response is not a certificate for private_key")

    def _csr(self) -> str:
        key = serialization.load_pem_private_key(read_text(self._private_key, "private_key").encode(), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey):
            raise ConfigError("private_key must be an ECDSA, RSA or Ed25519 key")
        is_p384 = isinstance(key, ec.EllipticCurvePrivateKey) and key.key_size == 384
        digest = hashes.SHA384() if is_p384 else hashes.SHA256()
        builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
        request = builder.sign(key, None if isinstance(key, ed25519.Ed25519PrivateKey) else digest)
        return request.public_bytes(serialization.Encoding.PEM).decode()
