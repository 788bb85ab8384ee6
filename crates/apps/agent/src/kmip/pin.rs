//! Pinned client certificates, and when they expire.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use aws_lc_rs::digest::{SHA256, digest};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use twinkeep_files::input;
use twinkeep_pki::pem;
use x509_parser::certificate::{Validity, X509Certificate};

use super::config::ClientConfig;
use crate::renewal::left_s;

/// A certificate with which a client may connect.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) fingerprint: Fingerprint,
    /// A fingerprint has no dates, so this is unset until the agent has seen the certificate.
    validity_unix: OnceLock<(u64, u64)>,
    file: Option<PathBuf>,
    /// Ends the connections that were made with this certificate.
    pub(super) removed: CancellationToken,
}

/// The pins of one client.
#[derive(Default)]
pub(super) struct Pins {
    pub(super) all: Vec<Arc<Pin>>,
    /// Why some of the configured pins are missing or outdated.
    pub(super) problems: Vec<String>,
}

impl Pins {
    /// Reads a client's certificate files. A pin in `old` stays if it is unchanged, or if its file
    /// cannot be read.
    pub(super) fn read(config: &ClientConfig, old: &[Arc<Pin>]) -> Self {
        let mut pins = Self::default();
        let keep = |new: Pin| {
            let same =
                old.iter().find(|old| old.fingerprint == new.fingerprint && old.file == new.file);
            same.cloned().unwrap_or_else(|| Arc::new(new))
        };
        for path in &config.certificates {
            match Pin::from_file(path) {
                Ok(pin) => pins.all.push(keep(pin)),
                Err(error) => {
                    pins.all
                        .extend(old.iter().find(|old| old.file.as_ref() == Some(path)).cloned());
                    let path = path.display();
                    pins.problems
                        .push(format!("cannot use {path} in kmip.client.certificates: {error:#}"));
                }
            }
        }
        pins.all.extend(config.fingerprints.iter().cloned().map(Pin::new).map(keep));
        pins
    }

    /// Drops every certificate that is pinned twice, because it does not identify one client.
    pub(super) fn drop_repeated(clients: &mut [Self]) {
        let mut counts = BTreeMap::new();
        for pin in clients.iter().flat_map(|pins| &pins.all) {
            *counts.entry(pin.fingerprint.clone()).or_insert(0) += 1;
        }
        for Self { all, problems } in clients {
            for pin in all.extract_if(.., |pin| counts[&pin.fingerprint] > 1) {
                problems.push(format!(
                    "the certificate {} is pinned twice; list it once, in kmip.client.certificates \
                     or kmip.client.fingerprints",
                    pin.fingerprint.0
                ));
            }
        }
    }
}

impl Pin {
    fn new(fingerprint: Fingerprint) -> Self {
        Self {
            fingerprint,
            validity_unix: OnceLock::new(),
            file: None,
            removed: CancellationToken::new(),
        }
    }

    /// Pins the first certificate of a PEM file.
    fn from_file(path: &Path) -> anyhow::Result<Self> {
        let chain = pem::read_certificates(&input::pem(path, input::TEXT_BYTES_MAX)?)?;
        let certificate = chain.first().context("the file has no certificate")?;
        let pin = Self { file: Some(path.to_owned()), ..Self::new(Fingerprint::of(certificate)) };
        pin.read_dates(certificate).ok().context("the certificate is malformed")?;
        Ok(pin)
    }

    /// Returns the dates of the certificate that has this fingerprint, and remembers them.
    pub(super) fn read_dates(&self, certificate: &[u8]) -> Result<Validity, CertificateError> {
        let validity = parse(certificate)?.validity().clone();
        let [start, end] = [validity.not_before, validity.not_after]
            .map(|time| time.timestamp().try_into().unwrap_or(0));
        self.validity_unix.get_or_init(|| (start, end));
        Ok(validity)
    }

    /// Returns the certificate's first and last second, if they are known.
    pub(super) fn validity_unix(&self) -> Option<(u64, u64)> {
        self.validity_unix.get().copied()
    }

    /// Returns the seconds until the certificate expires, if that is known.
    pub(super) fn left_s(&self) -> Option<u64> {
        self.validity_unix().map(|(_, end_unix)| left_s(end_unix))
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
