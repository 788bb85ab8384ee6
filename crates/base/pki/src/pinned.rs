//! Accepts an endpoint by its node's key instead of by a CA.
//!
//! Whoever had the root key knows the endpoint CA's key, but not the keys of the nodes. Shares and
//! root key ceremonies therefore go only to pinned node keys.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, OtherError, PeerIncompatible, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::certificate::{SpkiSha256, sha256};

/// The ALPN name by which a client asks for the node certificate. It is never selected: the
/// connection uses `h2`.
pub(crate) const NODE_KEY_ALPN: &[u8] = b"twinkeep-node-key";

/// The endpoint's key is none of the pinned node keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the endpoint's key is not a pinned node key")]
pub struct NotPinned;

/// Checks the key and the handshake signature. Issuer, names and validity do not matter, so a node
/// that was down for a CA rotation can still be unsealed.
#[derive(Debug)]
pub(crate) struct PinnedVerifier {
    pub(crate) keys: Vec<SpkiSha256>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // The same parser finds the key that the handshake signature is checked against.
        let key = ParsedCertificate::try_from(certificate)?.subject_public_key_info();
        if !self.keys.contains(&sha256(key.as_ref())) {
            return Err(CertificateError::Other(OtherError(Arc::new(NotPinned))).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
