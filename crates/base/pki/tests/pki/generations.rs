//! Handshakes across CA rotations.

use std::slice::from_ref;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, SanType,
};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_net::{Limits, ServerTls, incoming};
use twinkeep_pki::certificate::SpkiSha256;
use twinkeep_pki::tls::{self, PeerTls};
use twinkeep_pki::{Authority, Credential, PeerTrust, PrivateKey, Validity};

use crate::common::*;

fn generation(number: u32) -> Authorities {
    let validity = Validity::starting(now(), 24 * HOUR);
    Authorities {
        nodes: Authority::create_generation(cluster(), number, validity).unwrap(),
        callers: Authority::create_generation(cluster(), number, validity).unwrap(),
        endpoints: Authority::create_generation(cluster(), number, validity).unwrap(),
    }
}

/// Trusts every node, but pins only one key.
struct Pins(SpkiSha256);

impl PeerTrust for Pins {
    fn trusts(&self, _: NodeId, _: Incarnation, _: &SpkiSha256) -> bool {
        true
    }

    fn pins(&self, _: NodeId, _: Incarnation, key: &SpkiSha256) -> bool {
        *key == self.0
    }
}

fn pinning(cas: &Authorities, own: &Arc<Credential>, pinned: &Credential) -> PeerTls {
    let trust = Arc::new(Pins(pinned.facts().spki_sha256));
    PeerTls::new(Arc::clone(own), vec![cas.nodes.root().clone()], cluster(), trust)
}

async fn call_node_1(server: &PeerTls, client: &PeerTls) -> Result<ConnectedPair, String> {
    connect_pair(server.server().unwrap(), client.client(Some(node(1))).unwrap()).await
}

#[test]
fn certificate_names_the_generation_of_its_ca() {
    for number in [0, 1, u32::MAX] {
        assert_eq!(generation(number).caller_credential("app").facts().generation, number);
    }
}

#[tokio::test]
async fn only_a_pinned_key_with_a_valid_certificate_is_accepted_from_an_unknown_ca() {
    let (old, new) = (generation(0), generation(1));
    let (one, two) = (new.node_credential(1), old.node_credential(2));
    let (server, client) = (pinning(&new, &one, &two), pinning(&old, &two, &one));
    call_node_1(&server, &client).await.unwrap();

    let other_caller = pinning(&old, &old.node_credential(2), &one);
    let refused = call_node_1(&server, &other_caller).await.unwrap_err();
    assert!(refused.contains("UnknownCA"), "{refused}");
    let other_server = pinning(&new, &new.node_credential(1), &two);
    let refused = call_node_1(&other_server, &client).await.unwrap_err();
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    client.clone().set_roots(vec![new.nodes.root().clone()]);
    call_node_1(&other_server, &client).await.unwrap();

    let expired = old.node_credential_at(2, Incarnation::FIRST, now() - 2 * HOUR.as_secs());
    let (server, client) = (pinning(&new, &one, &expired), pinning(&old, &expired, &one));
    let refused = call_node_1(&server, &client).await.unwrap_err();
    assert!(refused.contains("CertificateExpired"), "{refused}");
}

#[tokio::test]
async fn intermediate_cannot_claim_a_generation() {
    let old = generation(0);
    let root = Issuer::from_ca_cert_der(old.callers.root(), old.callers.private_key()).unwrap();
    let (middle_key, key) = (PrivateKey::generate().unwrap(), PrivateKey::generate().unwrap());
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "generation 1");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let middle = params.signed_by(&middle_key.public_key(), &root).unwrap();
    let issuer = Issuer::new(params, &middle_key);

    let mut params = CertificateParams::default();
    let name = format!("spiffe://{}/caller/admin", cluster());
    params.subject_alt_names = vec![SanType::URI(name.try_into().unwrap())];
    let leaf = params.signed_by(&key.public_key(), &issuer).unwrap();
    let forged = Credential::new(vec![leaf.into(), middle.into()], &key, now()).unwrap();
    assert_eq!(forged.facts().generation, 1);

    let client = tls::caller(Some(Arc::new(forged)), from_ref(old.endpoints.root())).unwrap();
    let refused = connect_pair(old.endpoint(), client).await.unwrap_err();
    assert!(refused.contains("UnknownCA"), "{refused}");
}

#[tokio::test]
async fn listener_uses_a_replaced_configuration_for_new_connections() {
    let (old, new) = (generation(0), generation(1));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, server) = (listener.local_addr().unwrap(), ServerTls::from(old.endpoint()));
    let mut accepted = incoming(listener, server.clone(), Limits::default());
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Some(Ok(mut connection)) = accepted.next().await {
            greet(&mut connection).await;
            open.push(connection);
        }
    });
    let accepts = async |cas: &Authorities| {
        let own = Some(cas.caller_credential("app"));
        let client = tls::caller(own, from_ref(cas.endpoints.root())).unwrap();
        connect("127.0.0.1", address, client).await.is_ok()
    };
    assert_eq!((accepts(&old).await, accepts(&new).await), (true, false));
    server.replace(new.endpoint());
    assert_eq!((accepts(&old).await, accepts(&new).await), (false, true));
}
