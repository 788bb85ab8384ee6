//! Pinned client certificates, and when they expire.

use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context as _;
use aws_lc_rs::digest::{SHA256, digest};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use serde::Deserialize;
use twinkeep_files::input;
use twinkeep_pki::pem;
use x509_parser::certificate::{Validity, X509Certificate};

use crate::renewal::left_s;

/// A certificate with which a client may connect.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) fingerprint: Fingerprint,
    /// A fingerprint has no dates, so this is unset until the agent has seen the certificate.
    expiry_unix: OnceLock<u64>,
}

impl Pin {
    pub(super) fn new(fingerprint: Fingerprint) -> Self {
        Self { fingerprint, expiry_unix: OnceLock::new() }
    }

    /// Pins the first certificate of a PEM file.
    pub(super) fn from_file(path: &Path) -> anyhow::Result<Self> {
        let chain = pem::read_certificates(&input::pem(path, input::TEXT_BYTES_MAX)?)?;
        let certificate = chain.first().context("the file has no certificate")?;
        let pin = Self::new(Fingerprint::of(certificate));
        pin.read_dates(certificate).ok().context("the certificate is malformed")?;
        Ok(pin)
    }

    /// Returns the dates of the certificate that has this fingerprint, and remembers its expiry.
    pub(super) fn read_dates(&self, certificate: &[u8]) -> Result<Validity, CertificateError> {
        let validity = parse(certificate)?.validity().clone();
        self.expiry_unix.get_or_init(|| validity.not_after.timestamp().try_into().unwrap_or(0));
        Ok(validity)
    }

    /// Returns the seconds until the certificate expires, if that is known.
    pub(super) fn left_s(&self) -> Option<u64> {
        self.expiry_unix.get().copied().map(left_s)
    }
}

/// The SHA-256 of a certificate, in lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Fingerprint(pub(super) String);

impl Fingerprint {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(hex::encode(digest(&SHA256, certificate)))
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = &'static str;

    /// Also accepts the whole line that OpenSSL prints.
    fn try_from(text: String) -> Result<Self, Self::Error> {
        let digits = text.rsplit('=').next().unwrap_or_default().trim().replace([':', ' '], "");
        match hex::decode(digits) {
            Ok(hash) if hash.len() == 32 => Ok(Self(hex::encode(hash))),
            _ => Err("expected a SHA-256 fingerprint, from openssl x509 -fingerprint -sha256"),
        }
    }
}

/// The parser of rustls refuses X.509 version 1, which `openssl x509 -req` writes before OpenSSL
/// 3.2.
pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    Ok(x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?.1)
}
