//! Callers that pin node keys, over real TLS on loopback.

use std::slice::from_ref;
use std::sync::Arc;

use rustls::ServerConfig;
use twinkeep_core::id::Incarnation;
use twinkeep_pki::sni::with_node_certificate;
use twinkeep_pki::{Facts, PrivateKey, Validity, tls};

use crate::common::*;

#[tokio::test]
async fn only_a_pinned_caller_gets_the_node_certificate() {
    let authorities = authorities();
    // The certificate has expired: only its key matters.
    let own = authorities.node_credential_at(1, Incarnation::FIRST, now() - 2 * HOUR.as_secs());
    let server = with_node_certificate(authorities.endpoint(), Arc::clone(&own));
    let ann = authorities.caller_credential("ann");

    let keys = vec![[0; 32], own.facts().spki_sha256];
    let pinned = tls::pinned_caller(Some(Arc::clone(&ann)), keys).unwrap();
    let pair = connect_pair(Arc::clone(&server), pinned).await.unwrap();
    assert_eq!(pair.client.peer(), Some(&own.facts()));
    assert_eq!(pair.server.peer(), Some(&ann.facts()));

    let ordinary = tls::caller(Some(ann), from_ref(authorities.endpoints.root())).unwrap();
    let pair = connect_pair(server, ordinary).await.unwrap();
    assert_ne!(pair.client.peer(), Some(&own.facts()));
}

#[tokio::test]
async fn certificates_of_the_clusters_cas_do_not_replace_a_pin() {
    let authorities = authorities();
    let pin = authorities.node_credential(1).facts().spki_sha256;
    let other_key = with_node_certificate(authorities.endpoint(), authorities.node_credential(1));
    for server in [authorities.endpoint(), other_key] {
        let client = tls::pinned_caller(None, vec![pin]).unwrap();
        let refused = connect_pair(server, client).await.unwrap_err();
        assert!(refused.contains("NotPinned") || refused.contains("pinned"), "{refused}");
    }
}

#[tokio::test]
async fn pinned_certificate_without_its_private_key_is_refused() {
    let authorities = authorities();
    let key = PrivateKey::generate().unwrap().public_key();
    let validity = Validity::starting(now(), HOUR);
    let certificate =
        authorities.nodes.issue_node(&key, node(1), Incarnation::FIRST, validity).unwrap();
    let pin = Facts::of(&certificate).unwrap().spki_sha256;
    let mut server = ServerConfig::clone(&authorities.endpoint());
    server.cert_resolver = certified(certificate, &PrivateKey::generate().unwrap());

    let client = tls::pinned_caller(None, vec![pin]).unwrap();
    let refused = connect_pair(Arc::new(server), client).await.unwrap_err();
    assert!(refused.contains("BadSignature"), "{refused}");
}
