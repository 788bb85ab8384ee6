//! What Diagnose reports of the CAs, the admins' certificates and the root key's age.

use std::time::Duration;

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::ca::{CaRecord, CaSet};
use twinkeep_core::clock::DAY_MS;
use twinkeep_core::credential::{CredentialChange, CredentialId, Details, Serial};
use twinkeep_core::id::Revision;
use twinkeep_core::name::Description;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{Binding, ClusterRecord, Digest, Record as _, Roots};
use twinkeep_core::root::RootState;
use twinkeep_pki::{Authority, Callers, Validity};
use twinkeep_proto::v1;

use crate::node::{CLUSTER, START_MS, TestNode, caller};

const ADMIN: Grant = Grant { role: Role::Admin, scope: Scope::Cluster };
const CREATED_MS: u64 = START_MS - 350 * DAY_MS;

/// Starts a node whose CAs were created 350 days ago, for 500 days.
async fn start() -> TestNode {
    let node = TestNode::start().await;
    let validity = Validity::starting(CREATED_MS / 1000, Duration::from_millis(500 * DAY_MS));
    let der = Authority::<Callers>::create(CLUSTER, validity).unwrap().root().to_vec();
    node.control.write(|state| {
        let roots = Roots { node: der.clone(), caller: der.clone(), endpoint: der };
        let cluster = ClusterRecord::load(state, &()).unwrap().unwrap();
        ClusterRecord { roots, ..cluster }.store(state);
    });
    node
}

fn change(node: &TestNode, change: CredentialChange) {
    let outcome = node.control.apply(None, change.into()).outcome;
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

/// Records a certificate that expires in `days`, which also make its serial number.
fn certificate(node: &TestNode, name: &str, days: u8) -> CredentialId {
    let id = CredentialId::Certificate(Serial([days; 16]));
    let details = Details {
        caller: caller(name),
        sha256: Digest([days; 32]),
        created_by: None,
        created_ms: START_MS,
        expires_ms: START_MS + u64::from(days) * DAY_MS,
        description: Description::default(),
        renewal_of: None,
        generation: None,
        is_final: false,
    };
    change(node, CredentialChange::Add(id, details));
    id
}

async fn diagnose(node: &TestNode) -> v1::DiagnoseResponse {
    node.clusters("auditor").diagnose(v1::DiagnoseRequest::default()).await.unwrap().into_inner()
}

fn days(unix_s: u64) -> u64 {
    (unix_s * 1000 - START_MS) / DAY_MS
}

/// Returns `NAME:DAYS` for each listed admin.
async fn admins(node: &TestNode) -> Vec<String> {
    let listed = diagnose(node).await.admin_certificates;
    listed.iter().map(|one| format!("{}:{}", one.caller, days(one.not_after_unix_s))).collect()
}

#[tokio::test]
async fn each_admin_is_listed_with_its_latest_valid_certificate() {
    let node = start().await;
    assert_eq!(admins(&node).await, [":15"], "the certificate from init");

    // More bindings than one page sort before this admin.
    node.control.write(|state| {
        for number in 0..300 {
            Binding::empty(caller(&format!("m{number}"))).store(state);
        }
    });
    node.bind("zoe", &[ADMIN]);
    certificate(&node, "zoe", 3);
    certificate(&node, "key-user", 1);
    assert_eq!(admins(&node).await, ["zoe:3", ":15"]);

    certificate(&node, "admin", 20);
    let id = certificate(&node, "zoe", 90);
    assert_eq!(admins(&node).await, ["admin:20", "zoe:90"]);

    change(&node, CredentialChange::Revoke { id, details: None, whole_chain: false });
    assert_eq!(admins(&node).await, ["zoe:3", "admin:20"]);
}

#[tokio::test]
async fn root_key_keeps_its_age_when_the_cas_rotate() {
    let node = start().await;
    let before = diagnose(&node).await;
    assert_eq!(before.root_key_created_unix_ms, CREATED_MS);
    let cas: Vec<_> = before.authorities.iter().map(|ca| days(ca.not_after_unix_s)).collect();
    assert_eq!(cas, [150; 3]);

    let roots = Roots { node: vec![1], caller: vec![2], endpoint: vec![3] };
    let other = Some(CaSet { generation: 0, roots });
    let revision = Revision::FIRST;
    let cas = CaRecord { issuing: 1, other, last: 1, first_created_ms: 7000, revision };
    node.control.write(|state| cas.store(state));
    assert_eq!(diagnose(&node).await.root_key_created_unix_ms, 7000);

    let rotated = RootState { switch: Some((5, 9000)), ..RootState::default() };
    node.control.write(|state| rotated.store(state));
    assert_eq!(diagnose(&node).await.root_key_created_unix_ms, 9000);
}
