//! The state index of a response, and the recheck that discards a result if its state has changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tonic::Code;
use twinkeep_core::key::KeyEvent;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1;
use v1::KeySpec;

use crate::node::{TestNode, caller};

fn encrypt(key_id: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { key_id: key_id.to_owned(), ..Default::default() }
}

#[tokio::test]
async fn key_disabled_during_a_call_gives_no_result() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let (control, key) = (Arc::clone(&node.control), key_id.clone());
    node.custody.while_opening(move || control.move_key(&key, KeyEvent::Disable));
    let status = node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{}", status.message());
}

#[tokio::test]
async fn description_changed_during_a_call_costs_an_attempt_and_no_error() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let (control, key) = (Arc::clone(&node.control), key_id.clone());
    node.custody.while_opening(move || {
        control.move_key(&key, KeyEvent::Disable);
        control.move_key(&key, KeyEvent::Enable);
    });
    let before = node.recorded().len();
    node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap();
    let record = node.recorded().split_off(before).remove(0);
    assert_eq!((record.retries, record.outcome.as_str()), (1, "OK"));
}

#[tokio::test]
async fn roles_revoked_during_a_call_give_no_result() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let control = Arc::clone(&node.control);
    node.custody.while_opening(move || control.bind("key-user", &[]));
    let status = node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap_err();
    assert_eq!(status.code(), Code::Aborted);
    let status = node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
}

/// On this node all rows share one stamp, as a few do on a real one. A new key that shared the
/// stamp of a key in use was once taken for a change of that key, and its callers waited for the
/// new key in a zone that had lost its leader.
#[tokio::test]
async fn state_index_ignores_changes_of_other_keys() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut crypto = node.crypto("key-user");
    let before = crypto.encrypt(encrypt(&key_id)).await.unwrap().into_inner();
    node.key(KeySpec::Hmac256).await;
    let after = crypto.encrypt(encrypt(&key_id)).await.unwrap().into_inner();
    assert_eq!(after.state_index, before.state_index);
}

#[tokio::test]
async fn state_index_reflects_an_undone_change_of_the_key() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut crypto = node.crypto("key-user");
    crypto.encrypt(encrypt(&key_id)).await.unwrap();
    node.control.move_key(&key_id, KeyEvent::Disable);
    node.control.move_key(&key_id, KeyEvent::Enable);
    let enabled_at = node.control.applied();
    let response = crypto.encrypt(encrypt(&key_id)).await.unwrap().into_inner();
    assert_eq!(response.state_index, enabled_at);
}

#[tokio::test]
async fn state_index_reflects_an_undone_change_of_the_callers_roles() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut crypto = node.crypto("key-user");
    crypto.encrypt(encrypt(&key_id)).await.unwrap();
    let held = Binding::load(&*node.control.view(), &caller("key-user")).unwrap().unwrap();
    node.control.bind("key-user", &[]);
    node.control.bind("key-user", &held.grants);
    let granted_at = node.control.applied();
    let response = crypto.encrypt(encrypt(&key_id)).await.unwrap().into_inner();
    assert_eq!(response.state_index, granted_at);
}

#[tokio::test]
async fn sealed_node_uses_no_key_not_even_one_that_was_open() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut crypto = node.crypto("key-user");
    crypto.encrypt(encrypt(&key_id)).await.unwrap();
    node.clusters("operator").seal(v1::SealRequest::default()).await.unwrap();
    let status = crypto.encrypt(encrypt(&key_id)).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("sealed"), "{}", status.message());

    let unseal = v1::UnsealRequest { share: "right".to_owned(), ..Default::default() };
    let progress = node.clusters("operator").unseal(unseal).await.unwrap().into_inner();
    assert!(!progress.sealed);
    crypto.encrypt(encrypt(&key_id)).await.unwrap();
}

#[tokio::test]
async fn node_sealed_during_a_call_gives_no_result() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::EcP256).await.key_id;
    let request = v1::SignRequest { key_id, message: b"hello"[..].into(), ..Default::default() };
    let mut crypto = node.crypto("key-user");
    crypto.sign(request.clone()).await.unwrap();
    node.clusters("operator").seal(v1::SealRequest::default()).await.unwrap();
    node.custody.unseal();
    let custody = Arc::clone(&node.custody);
    node.custody.after_opening(move || custody.seal());
    let status = crypto.sign(request).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{}", status.message());
}

#[tokio::test]
async fn open_key_is_kept_and_opened_again_only_after_sealing() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut crypto = node.crypto("key-user");
    let opened = || node.custody.opened.load(Ordering::Relaxed);
    let before = opened();
    for _ in 0..10 {
        crypto.encrypt(encrypt(&key_id)).await.unwrap();
        // Changes elsewhere do not close it.
        node.key(KeySpec::Hmac256).await;
    }
    assert_eq!(opened(), before + 1);
    node.custody.seal();
    node.custody.unseal();
    crypto.encrypt(encrypt(&key_id)).await.unwrap();
    assert_eq!(opened(), before + 2);
}

/// The change could be a deletion, whose sweep of the cache has already run. On this node, any
/// command marks all rows as changed.
#[tokio::test]
async fn key_whose_row_changes_while_it_is_opened_is_not_cached() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let (control, key) = (Arc::clone(&node.control), key_id.clone());
    node.custody.after_opening(move || control.move_key(&key, KeyEvent::Disable));
    node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap_err();
    node.control.move_key(&key_id, KeyEvent::Enable);
    let before = node.custody.opened.load(Ordering::Relaxed);
    node.crypto("key-user").encrypt(encrypt(&key_id)).await.unwrap();
    assert_eq!(node.custody.opened.load(Ordering::Relaxed), before + 1);
}
