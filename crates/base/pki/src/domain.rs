//! The security domain certificate: the root that an HSM cluster's owner has certified its HSMs
//! with.

use rustls_pki_types::CertificateDer;

use crate::certificate::{InvalidCertificate, parse, sha256, unix};
use twinkeep_files::text::plain;

/// What people recognise a security domain certificate by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityDomain {
    /// Its subject, safe for a terminal.
    pub subject: String,
    /// SHA-256 of its DER, as `openssl x509 -fingerprint -sha256` writes it.
    pub fingerprint: String,
    /// Begin of validity, unix seconds.
    pub not_before_unix: u64,
    /// Last second of validity, unix seconds.
    pub not_after_unix: u64,
}

impl SecurityDomain {
    /// Reads a certificate in DER (RFC 5280, 4.1).
    ///
    /// # Errors
    /// [`InvalidCertificate`] where the bytes are none.
    pub fn of(der: &[u8]) -> Result<Self, InvalidCertificate> {
        let der = CertificateDer::from(der);
        let certificate = parse(&der)?;
        Ok(Self {
            subject: plain(&certificate.subject().to_string()),
            fingerprint: sha256(&der).map(|byte| format!("{byte:02X}")).join(":"),
            not_before_unix: unix(certificate.validity().not_before)?,
            not_after_unix: unix(certificate.validity().not_after)?,
        })
    }
}
