//! TLS for servers whose users trust the server's own certificate instead of a CA.
//!
//! rustls refuses such a certificate if it is marked as a CA, which `openssl req -x509` does, or if
//! its issuer is unknown. Clients written in Go accept both.

use std::sync::Arc;

use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::client::{roots, tls_builder};

/// A client's certificate chain and private key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// As [`trusting`](crate::trusting), but the server may also present one of the certificates in
/// `pem` itself. Its names and dates are still checked.
///
/// # Errors
/// [`Ca`](crate::Error::Ca), or [`Tls`](crate::Error::Tls) for an unusable identity.
pub fn trusting_or_pinning(
    pem: &str,
    identity: Option<Identity>,
) -> Result<ClientConfig, crate::Error> {
    let builder = tls_builder();
    let verifier = Verifier {
        roots: roots(pem)?,
        pinned: CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        algorithms: builder.crypto_provider().signature_verification_algorithms,
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let Some((chain, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    builder.with_client_auth_cert(chain, key).map_err(|error| crate::Error::Tls(error.to_string()))
}

#[derive(Debug)]
struct Verifier {
    roots: Arc<RootCertStore>,
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (parsed, all) = (ParsedCertificate::try_from(own)?, self.algorithms.all);
        if let Err(error) =
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, sent, now, all)
        {
            // webpki checks a certificate's dates before its other properties.
            let is_outdated = matches!(
                error,
                Error::InvalidCertificate(
                    Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
                )
            );
            if is_outdated || !self.pinned.iter().any(|pinned| pinned[..] == own[..]) {
                return Err(error);
            }
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
