//! Reads certificates that other CAs issued, without verifying them.

use rustls_pki_types::CertificateDer;

use crate::certificate::{InvalidCertificate, parse};

/// The main fields of any X.509 certificate.
#[derive(Debug)]
pub struct Summary {
    /// The subject's name. It can contain control characters.
    pub subject: String,
    /// The DER-encoded `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    /// The end of the validity in unix milliseconds; 0 if that is before 1970.
    pub not_after_ms: u64,
}

impl Summary {
    /// Reads a certificate.
    ///
    /// # Errors
    /// [`InvalidCertificate::Encoding`].
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, InvalidCertificate> {
        let x509 = parse(certificate)?;
        let not_after = u64::try_from(x509.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Self {
            subject: x509.subject().to_string(),
            public_key: x509.public_key().raw.to_vec(),
            not_after_ms: not_after.saturating_mul(1000),
        })
    }
}
