//! Mutual TLS with Terraform. Without it, any local user could act with the provider's credential.

use std::sync::Arc;

use anyhow::Context as _;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::TlsAcceptor;

/// Returns an acceptor for the holder of one certificate, and the acceptor's own new certificate.
pub(super) fn acceptor(client_pem: &str) -> anyhow::Result<(TlsAcceptor, CertificateDer<'static>)> {
    let certificate = twinkeep_pki::pem::read_certificates(client_pem.as_bytes())?
        .pop()
        .context("no certificate")?;
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let pinned = Pinned { certificate, algorithms: provider.signature_verification_algorithms };
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(pinned))
        .with_single_cert(vec![own.cert.der().clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(config).into(), own.cert.der().clone()))
}

/// Terraform presents a self-signed CA certificate, which path validation would refuse as a leaf.
#[derive(Debug)]
struct Pinned {
    certificate: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if *presented != self.certificate {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, RootCertStore};
    use tokio_rustls::TlsConnector;

    use super::*;

    #[tokio::test]
    async fn only_the_pinned_client_is_accepted() {
        let generate = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (terraform, other) = (generate(), generate());
        let (acceptor, certificate) = acceptor(&terraform.cert.pem()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate).unwrap();
        for (identity, is_accepted) in
            [(Some(terraform), true), (Some(other), false), (None, false)]
        {
            let provider = Arc::new(crypto::aws_lc_rs::default_provider());
            let builder = ClientConfig::builder_with_provider(provider);
            let builder = builder
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots.clone());
            let config = match identity {
                Some(own) => {
                    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
                    builder.with_client_auth_cert(vec![own.cert.der().clone()], key.into()).unwrap()
                }
                None => builder.with_no_client_auth(),
            };
            let (near, far) = tokio::io::duplex(1 << 16);
            let client =
                TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), near);
            let (_client, server) = tokio::join!(client, acceptor.accept(far));
            assert_eq!(server.is_ok(), is_accepted);
        }
    }
}
