//! Changes that span a switch of the root key.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use twinkeep_core::record::{Record as _, RecordKind, SealedRecord};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1;

use crate::node::{MAIN, TestNode};

async fn create_key(node: &TestNode) -> String {
    let request = v1::CreateKeyRequest {
        instance_id: MAIN.to_string(),
        spec: v1::KeySpec::Aes256.into(),
        idempotency_token: vec![7; 16].into(),
        ..Default::default()
    };
    node.keys("key-admin").create_key(request).await.unwrap().into_inner().key.unwrap().key_id
}

/// Returns the epoch that wraps each key version.
fn material_epochs(node: &TestNode) -> Vec<Option<u32>> {
    let prefix = SealedRecord::kind_prefix(RecordKind::KeyMaterial);
    let records = SealedRecord::list(&*node.control.view(), &prefix, &[], 10).unwrap();
    records.iter().map(|record| record.blob.epoch()).collect()
}

/// The request's digest is keyed by the epoch, so the retry has another.
#[tokio::test]
async fn retry_across_a_switch_repeats_its_outcome() {
    let node = TestNode::start().await;
    let first = create_key(&node).await;
    node.cluster.rotate_root();
    assert_eq!(create_key(&node).await, first);
    assert_eq!(material_epochs(&node), [Some(1)]);
}

#[tokio::test]
async fn key_that_was_queued_at_the_switch_is_created_under_the_new_epoch() {
    let node = TestNode::start().await;
    let cluster = Arc::clone(&node.cluster);
    node.control.before_next(move |_| cluster.rotate_root());
    create_key(&node).await;
    assert_eq!(node.control.proposals.load(Ordering::Relaxed), 2);
    assert_eq!(material_epochs(&node), [Some(2)]);
}
