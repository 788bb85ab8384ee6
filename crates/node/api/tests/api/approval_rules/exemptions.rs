//! Writes that resemble exempt ones, but give access or destroy data.

use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use super::*;

#[tokio::test]
async fn aws_policy_needs_approval_to_become_a_native_one() {
    let node = &start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let deny = json!({
        "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
        "Condition": {"StringEquals": {"kms:EncryptionContext:Tenant": "a"}},
    });
    let put = |document: String| json!({"target": {"keyId": key}, "document": document});
    let aws = put(crate::aws::policy_with(&deny));
    node.ok(OWNER, "PutPolicy", aws.clone()).await;
    enable(node, "main").await;
    node.ok(OWNER, "PutPolicy", aws).await;
    let stored = || {
        let record = KeyRecord::load(&*node.control.view(), &key.parse().unwrap());
        record.unwrap().unwrap().lifecycle.policy.unwrap().statements().to_vec()
    };
    let before = stored();
    with_approval(node, "PutPolicy", put(json!({"Statement": [deny]}).to_string())).await;
    assert_eq!(stored(), before[1..], "the same Deny, without the Allow for the account");
}

#[tokio::test]
async fn writer_needs_approval_to_push_out_another_callers_value() {
    let node = &start().await;
    node.template("writer", "", "secret-admin", &[]).await;
    enable(node, "main").await;
    for (rpc, field) in [("PutSecretValue", "value"), ("PatchSecretValue", "patch")] {
        let new = json!({
            "instanceId": "main", "name": field, "value": "eA==", "settings": {"maxVersions": 2},
        });
        node.ok(OWNER, "CreateSecret", new).await;
        let write = json!({"instanceId": "main", "name": field, field: base64("{}")});
        node.ok("writer", rpc, write.clone()).await;
        let id = gated(node, "writer", rpc, &write).await;
        assert!(fields(node, &id).await.contains(&format!("{field}=(secret)")));
        let first = json!({"instanceId": "main", "name": field, "versionId": "v1"});
        node.ok(OWNER, "GetSecretValue", first.clone()).await;

        approve(node, &id).await;
        // The later writes push out only the caller's own values.
        for _ in 0..3 {
            node.ok("writer", rpc, write.clone()).await;
        }
        assert_eq!(node.reason(OWNER, "GetSecretValue", first).await, "NOT_FOUND");
    }
}

#[tokio::test]
async fn cluster_admin_needs_approval_to_push_out_its_own_value() {
    let node = &start().await;
    enable(node, "main").await;
    let put = json!({"instanceId": "main", "name": "s", "value": "eA=="});
    node.ok(OWNER, "CreateSecret", put.clone()).await;
    for _ in 1..10 {
        node.ok(OWNER, "PutSecretValue", put.clone()).await;
    }
    with_approval(node, "PutSecretValue", put).await;
}
