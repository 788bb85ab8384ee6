//! Mutual TLS 1.2 or 1.3 with pinned client certificates, whose issuer does not matter.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::TlsAcceptor;
use twinkeep_pki::supplied::SuppliedCertificate;

use super::caller::Caller;
use super::pin::{Fingerprint, parse};

/// The chain stays in memory, even before the peer proves that it has the key.
const ISSUERS_MAX: usize = 64;

pub(super) fn acceptor(
    certificate: Arc<SuppliedCertificate>,
    callers: Vec<Arc<Caller>>,
) -> Result<TlsAcceptor, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Verifier { callers, algorithms: provider.signature_verification_algorithms };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(certificate);
    // Every connection proves its identity.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

struct Verifier {
    callers: Vec<Arc<Caller>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}

fn public_key(der: &[u8]) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    Ok(parse(der)?.public_key().raw.to_vec().into())
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if issuers.len() > ISSUERS_MAX {
            return Err(Error::General(format!("the chain has over {ISSUERS_MAX} issuers")));
        }
        let fingerprint = Fingerprint::of(certificate);
        let Some(pin) = self.callers.iter().find_map(|caller| caller.pin(&fingerprint)) else {
            return Err(Error::General(format!(
                "no kmip.client has the fingerprint {}",
                fingerprint.0
            )));
        };
        let validity = pin.read_dates(certificate)?;
        match now.as_secs().cast_signed() {
            now if now < validity.not_before.timestamp() => {
                Err(CertificateError::NotValidYet.into())
            }
            now if now > validity.not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_| CertificateError::BadEncoding)?;
        // A scheme of TLS 1.2 does not name the curve, so it has several algorithms.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        for algorithm in schemes.flat_map(|(_, algorithms)| *algorithms) {
            if key.verify_signature(*algorithm, message, signed.signature()).is_ok() {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(certificate)?,
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
