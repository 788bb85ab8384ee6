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
