//! The history of the audit key.

use serde_json::json;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::access::Role;

use crate::node::{Json, MAIN, on_instance};

#[tokio::test]
async fn every_auditor_sees_a_key_change_and_only_cluster_wide_ones_its_signers() {
    let node = Json::start().await;
    node.bind("eve", &[on_instance(Role::Auditor, MAIN)]);
    node.cluster.rotate_root();
    for (caller, sees_signers) in [("auditor", true), ("eve", false)] {
        let described = node.ok(caller, "DescribeAudit", json!({"instanceId": "main"})).await;
        let change = &described["keyChanges"][0];
        assert_eq!(change["formerPublicKeyPem"], PublicKey([7; 32]).to_pem(), "{described}");
        assert_eq!(change["publicKeyPem"], PublicKey([8; 32]).to_pem(), "{described}");
        let has_signers = change["rotation"].as_str().is_some_and(|text| !text.is_empty());
        assert_eq!(has_signers, sees_signers, "{described}");
    }
}
