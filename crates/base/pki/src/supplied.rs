//! A server certificate that the operator supplies, from any CA.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::{end_unix, serial_text, start_unix};
use crate::credential::{
    CredentialError, certified, chain_from_pem, read_file, read_key, tls_key_from_pem,
};

/// A certificate chain and its private key in PEM files.
#[derive(Debug)]
pub struct SuppliedCertificate {
    chain: PathBuf,
    key: PathBuf,
    current: ArcSwap<CertifiedKey>,
}

impl SuppliedCertificate {
    /// Reads the files. An expired certificate is accepted, so that it cannot keep a node from
    /// starting.
    ///
    /// # Errors
    /// [`CredentialError`] with the first problem.
    pub fn from_files(chain: PathBuf, key: PathBuf) -> Result<Self, CredentialError> {
        Ok(Self { current: ArcSwap::from_pointee(read(&chain, &key)?), chain, key })
    }

    /// Reads the files again. After an error the current certificate stays in use.
    ///
    /// # Errors
    /// [`CredentialError`] with the first problem.
    pub fn reload(&self) -> Result<(), CredentialError> {
        self.load(&self.chain, &self.key)
    }

    /// As [`Self::reload`], from other files.
    ///
    /// # Errors
    /// [`CredentialError`] with the first problem.
    pub fn load(&self, chain: &Path, key: &Path) -> Result<(), CredentialError> {
        self.current.store(Arc::new(read(chain, key)?));
        Ok(())
    }

    /// Returns the certificate's serial number, as colon-separated hex.
    #[must_use]
    pub fn serial(&self) -> Option<String> {
        serial_text(self.current.load().cert.first()?).ok()
    }

    /// Returns the first second of the certificate's validity.
    #[must_use]
    pub fn not_before_unix(&self) -> Option<u64> {
        start_unix(self.current.load().cert.first()?).ok()
    }

    /// Returns the last second of the certificate's validity.
    #[must_use]
    pub fn not_after_unix(&self) -> Option<u64> {
        end_unix(self.current.load().cert.first()?).ok()
    }
}

impl ResolvesServerCert for SuppliedCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.load_full())
    }
}

fn read(path: &Path, key: &Path) -> Result<CertifiedKey, CredentialError> {
    let chain = chain_from_pem(&read_file(path)?)?;
    // Before OpenSSL 3.2, `openssl x509 -req` writes version 1, which rustls cannot parse.
    if let Some(Err(error)) = chain.first().map(ParsedCertificate::try_from) {
        let source = io::Error::other(format!(
            "a server needs an X.509 version 3 certificate without unknown critical extensions; \
             issue one with a subjectAltName ({error})"
        ));
        return Err(CredentialError::Read { path: path.to_owned(), source });
    }
    certified(chain, &*tls_key_from_pem(&read_key(key)?)?)
}
