"""Renews the caller's certificate and replaces its file. The pool then loads the file like any other."""

import os
import random
import time
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from ._draft import drafting, follow, keep_readers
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
PREVIOUS = ".previous"
_FAILURES = (Error, OSError, ValueError, TypeError, UnsupportedAlgorithm)


class Renewal:
    def __init__(self, certificate: Path, private_key: Path) -> None:
        if "PRIVATE KEY" in read_text(certificate, f"certificate {certificate}"):
            raise ConfigError(f"renew_certificate replaces {certificate}, so move the key to another file")
        self._certificate, self._private_key = certificate, private_key
        self._choose()

    def run(self, send: Send, closed: Closed) -> None:
        share, pause = random.uniform(*DUE), PAUSE_MIN_S
        while not closed.is_set():
            try:
                if self._choose() and self._is_due(share):
                    self._renew(send)
                    pause = min(2 * pause, PAUSE_MAX_S)
                else:
                    pause = PAUSE_MIN_S
            except _FAILURES as error:
                if not closed.is_set():
                    log.warning("cannot renew the certificate %s: %s", self._certificate, error)
                pause = min(2 * pause, PAUSE_MAX_S)
            closed.wait(pause * random.uniform(0.5, 1))

    def _is_due(self, share: float) -> bool:
        start, end = _validity(read_text(self._certificate, "certificate"))
        start += BACKDATED_S
        return time.time() >= start + (end - start) * share

    def _renew(self, send: Send) -> None:
        # A certificate that cannot be saved would count against the caller's limit, and would end the
        # warnings about the one in use. So both files are first written with the current one.
        current = self._read("")
        self._save(current, "")
        self._save(current, PREVIOUS)
        response = send("CredentialService.RenewCertificate", {"csr_pem": self._csr()}, (), TIMEOUT_S)
        self._check(response.certificate_chain_pem, "the response")
        self._save(response.certificate_chain_pem, "")
        log.info("renewed the certificate %s", self._certificate)
        if response.warning:
            log.warning("the certificate %s was not extended: %s", self._certificate, response.warning)

    def _choose(self) -> bool:
        """Puts the newest valid one of the two certificates in use, in case a clock is or was wrong.

        Returns False if the second one becomes valid before the one in use expires, and so needs no renewal.
        """
        with suppress(*_FAILURES):
            current, second, now = self._read(""), self._read(PREVIOUS), time.time()
            (start, end), (other_start, other_end) = _validity(current), _validity(second)
            path, status = self._target()
            if start <= now <= end and status.st_mtime_ns > os.stat(f"{path}{PREVIOUS}").st_mtime_ns:
                # Someone has installed this certificate since, perhaps because the other was revoked.
                return True
            if other_start <= now <= other_end and (not start <= now <= end or other_start > start):
                self._save(second, "")
                self._save(current, PREVIOUS)
                log.warning("a clock was wrong; exchanged %s with its %s", self._certificate, PREVIOUS)
                return not now < start < other_end
            return not now < other_start < end
        return True

    def _read(self, suffix: str) -> str:
        """Reads only a certificate, because the path could be another user's link to a file of root."""
        path = Path(f"{self._target()[0]}{suffix}")
        self._check(chain := read_text(path, "certificate"), str(path))
        return chain

    def _save(self, chain: str, suffix: str) -> None:
        """Replaces the certificate, or its neighbor with a suffix, keeping its owner, group and mode."""
        path, old = self._target()
        with drafting(Path(f"{path}{suffix}"), overwrite=True) as file:
            keep_readers(file, old)
            file.write(chain.encode())

    def _target(self) -> tuple[Path, os.stat_result]:
        """Returns the file to replace, and its status."""
        path = follow(self._certificate)
        return path, path.stat()

    def _check(self, chain: str, source: str) -> None:
        """Keeps a text that could not be used from replacing a certificate that works."""
        key = serialization.load_pem_private_key(read_text(self._private_key, "private_key").encode(), None)
        certificate = x509.load_pem_x509_certificate(chain.encode())
        if "PRIVATE KEY" in chain or certificate.public_key() != key.public_key():
            raise ConfigError(f"{source} is not a certificate for private_key")

    def _csr(self) -> str:
        key = serialization.load_pem_private_key(read_text(self._private_key, "private_key").encode(), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey):
            raise ConfigError("private_key must be an ECDSA, RSA or Ed25519 key")
        is_p384 = isinstance(key, ec.EllipticCurvePrivateKey) and key.key_size == 384
        digest = hashes.SHA384() if is_p384 else hashes.SHA256()
        builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
        request = builder.sign(key, None if isinstance(key, ed25519.Ed25519PrivateKey) else digest)
        return request.public_bytes(serialization.Encoding.PEM).decode()


def _validity(chain: str) -> tuple[float, float]:
    certificate = x509.load_pem_x509_certificate(chain.encode())
    return certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
