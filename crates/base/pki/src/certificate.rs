//! Reads a certificate's identity, public key and validity.
//!
//! Reading a certificate proves nothing; the chain is checked by the verifiers in
//! [`crate::verify`].

use aws_lc_rs::digest;
use rustls_pki_types::CertificateDer;
use twinkeep_core::credential::{Details, Serial};
use twinkeep_core::name::{CallerName, Description};
use twinkeep_core::record::Digest;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

use crate::authority::Validity;
use crate::identity::{Identity, InvalidIdentity};

/// SHA-256 over a DER-encoded `SubjectPublicKeyInfo`, 32 bytes: names a key across certificates.
pub type SpkiSha256 = [u8; 32];

/// Precedes the generation in the common name of a CA.
pub(crate) const GENERATION_PREFIX: &str = "generation ";
/// The organizational unit in the subject of a certificate that cannot be renewed.
pub(crate) const NOT_RENEWABLE: &str = "not renewable";

/// Why a certificate is not one of ours.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCertificate {
    /// The bytes are not one DER-encoded X.509 certificate.
    #[error("not a DER-encoded X.509 certificate")]
    Encoding,
    /// There is no URI name, or more than one.
    #[error("a certificate must have exactly one URI name, but this one has {found}")]
    Uris {
        /// How many there are.
        found: usize,
    },
    /// The only URI name is no identity.
    #[error("the certificate's URI name is not a valid identity")]
    Identity(#[from] InvalidIdentity),
}

/// What a certificate says of its holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Who the holder is.
    pub identity: Identity,
    /// Names the holder's public key.
    pub spki_sha256: SpkiSha256,
    /// Begin of validity, unix seconds.
    pub not_before_unix: u64,
    /// Last second of validity, unix seconds.
    pub not_after_unix: u64,
    /// The last 16 bytes of the serial number, which is all of one that the cluster issued.
    pub serial: Serial,
    /// The generation of the CA that the certificate names as its issuer.
    pub generation: u32,
    /// Whether it is marked as not renewable.
    pub is_final: bool,
}

impl Facts {
    /// Reads a DER-encoded certificate.
    ///
    /// # Errors
    /// [`InvalidCertificate`] with the first thing that is wrong.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, InvalidCertificate> {
        let x509 = parse(certificate)?;
        let mut serial = [0; 16];
        serial
            .iter_mut()
            .rev()
            .zip(x509.raw_serial().iter().rev())
            .for_each(|(ours, theirs)| *ours = *theirs);
        let unit = x509.subject().iter_organizational_unit().next();
        Ok(Self {
            is_final: unit.and_then(|unit| unit.as_str().ok()) == Some(NOT_RENEWABLE),
            serial: Serial(serial),
            generation: issuer_generation(&x509).unwrap_or(0),
            identity: only_uri(&x509)?.parse()?,
            spki_sha256: sha256(x509.public_key().raw),
            not_before_unix: unix(x509.validity().not_before)?,
            not_after_unix: unix(x509.validity().not_after)?,
        })
    }

    /// Returns when the cluster created the certificate, in unix milliseconds.
    #[must_use]
    pub fn created_ms(&self) -> u64 {
        without_skew_ms(self.not_before_unix)
    }

    /// Returns what the cluster records of a caller's certificate.
    #[must_use]
    pub fn details(&self, caller: &CallerName, created_by: Option<&CallerName>) -> Details {
        Details {
            caller: caller.clone(),
            sha256: Digest(self.spki_sha256),
            created_by: created_by.cloned(),
            created_ms: self.created_ms(),
            expires_ms: self.not_after_unix.saturating_mul(1000),
            description: Description::default(),
            renewal_of: None,
            generation: (self.generation > 0).then_some(self.generation),
            is_final: self.is_final,
        }
    }

    /// Tells whether the certificate is valid at that time, both ends included.
    #[must_use]
    pub fn valid_at(&self, now_unix: u64) -> bool {
        (self.not_before_unix..=self.not_after_unix).contains(&now_unix)
    }
}

/// Returns the last second of a certificate's validity, unix seconds; also of an authority's, which
/// names nobody.
///
/// # Errors
/// [`InvalidCertificate::Encoding`].
pub fn end_unix(certificate: &CertificateDer<'_>) -> Result<u64, InvalidCertificate> {
    unix(parse(certificate)?.validity().not_after)
}

/// Returns the serial number of any CA's certificate, as colon-separated hex.
pub(crate) fn serial_text(certificate: &CertificateDer<'_>) -> Result<String, InvalidCertificate> {
    Ok(parse(certificate)?.raw_serial_as_string())
}

/// Returns the first second of a certificate's validity, unix seconds.
///
/// # Errors
/// [`InvalidCertificate::Encoding`].
pub fn start_unix(certificate: &CertificateDer<'_>) -> Result<u64, InvalidCertificate> {
    unix(parse(certificate)?.validity().not_before)
}

/// Returns when the cluster created a DER-encoded certificate, in unix milliseconds; `None` if it
/// does not decode.
#[must_use]
pub fn created_ms(der: &[u8]) -> Option<u64> {
    start_unix(&der.into()).ok().map(without_skew_ms)
}

fn without_skew_ms(not_before_unix: u64) -> u64 {
    not_before_unix.saturating_add(Validity::CLOCK_SKEW.as_secs()).saturating_mul(1000)
}

/// Reads a certificate that fills the bytes to their end.
pub(crate) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, InvalidCertificate> {
    match X509Certificate::from_der(certificate) {
        Ok(([], x509)) => Ok(x509),
        _ => Err(InvalidCertificate::Encoding),
    }
}

/// Hashes a DER-encoded `SubjectPublicKeyInfo`.
/// Returns the SHA-256 of a public key (SPKI DER).
#[must_use]
pub fn sha256(spki: &[u8]) -> SpkiSha256 {
    digest::digest(&digest::SHA256, spki).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(crate) fn unix(time: x509_parser::time::ASN1Time) -> Result<u64, InvalidCertificate> {
    // Times before 1970 fit no field of ours and no certificate that we issue.
    u64::try_from(time.timestamp()).map_err(|_| InvalidCertificate::Encoding)
}

fn issuer_generation(x509: &X509Certificate<'_>) -> Option<u32> {
    let name = x509.issuer().iter_common_name().next()?.as_str().ok()?;
    name.strip_prefix(GENERATION_PREFIX)?.parse().ok()
}

fn only_uri<'a>(x509: &X509Certificate<'a>) -> Result<&'a str, InvalidCertificate> {
    // All extensions are walked: a second list of names must not hide behind the first.
    let mut uris = Vec::new();
    for extension in x509.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(names) => {
                uris.extend(names.general_names.iter().filter_map(|name| match name {
                    GeneralName::URI(uri) => Some(*uri),
                    _ => None,
                }));
            }
            ParsedExtension::ParseError { .. } => return Err(InvalidCertificate::Encoding),
            _ => {}
        }
    }
    match uris[..] {
        [uri] => Ok(uri),
        _ => Err(InvalidCertificate::Uris { found: uris.len() }),
    }
}
