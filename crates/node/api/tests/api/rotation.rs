//! RotateKey on software keys.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::try_join_all;
use tonic::{Code, Status};
use twinkeep_proto::v1::{self, KeySpec};

use crate::node::TestNode;

async fn rotate(node: &TestNode, request: v1::RotateKeyRequest) -> Result<u32, Status> {
    let key = node.keys("key-admin").rotate_key(request).await?.into_inner().key;
    Ok(key.unwrap().primary_version.unwrap().number)
}

fn of(key_id: &str) -> v1::RotateKeyRequest {
    v1::RotateKeyRequest { key_id: key_id.to_owned(), ..Default::default() }
}

async fn encrypt(node: &TestNode, key_id: &str) -> v1::EncryptResponse {
    let request = v1::EncryptRequest {
        key_id: key_id.to_owned(),
        plaintext: "kept".into(),
        ..Default::default()
    };
    node.crypto("key-user").encrypt(request).await.unwrap().into_inner()
}

async fn decrypt(node: &TestNode, ciphertext: Bytes) -> Result<v1::DecryptResponse, Status> {
    let request = v1::DecryptRequest { ciphertext, ..Default::default() };
    Ok(node.crypto("key-user").decrypt(request).await?.into_inner())
}

#[tokio::test]
async fn new_version_encrypts_and_old_ones_keep_decrypting() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let old = encrypt(&node, &key_id).await;
    assert_eq!(rotate(&node, of(&key_id)).await.unwrap(), 2);
    let new = encrypt(&node, &key_id).await;
    assert_ne!(new.key_version_id, old.key_version_id);
    for encrypted in [old.clone(), new] {
        let decrypted = decrypt(&node, encrypted.ciphertext).await.unwrap();
        assert_eq!(
            (decrypted.plaintext, decrypted.key_version_id),
            ("kept".into(), encrypted.key_version_id)
        );
    }

    let request = v1::ReEncryptRequest {
        ciphertext: old.ciphertext,
        destination_key_id: key_id,
        ..Default::default()
    };
    node.crypto("key-user").re_encrypt(request).await.unwrap();
    let record = node.recorded().pop().unwrap();
    let versions = record.resources.listed().iter().map(|resource| match resource {
        twinkeep_audit::call::Resource::Key { version, .. } => version.unwrap().get(),
        other => panic!("{other:?}"),
    });
    assert_eq!(
        versions.collect::<Vec<_>>(),
        [1, 2],
        "the record has the source and the destination version"
    );
}

#[tokio::test]
async fn retry_with_the_same_token_adds_no_version_and_a_stale_revision_is_refused() {
    let node = TestNode::start().await;
    let key = node.key(KeySpec::Aes256).await;
    let first = v1::RotateKeyRequest { expected_revision: key.revision, ..of(&key.key_id) };
    let tokened = v1::RotateKeyRequest { idempotency_token: vec![7; 16].into(), ..first.clone() };
    for _ in 0..2 {
        assert_eq!(rotate(&node, tokened.clone()).await.unwrap(), 2);
    }
    assert_eq!(rotate(&node, first).await.unwrap_err().code(), Code::Aborted);
    assert_eq!(rotate(&node, of(&key.key_id)).await.unwrap(), 3);
}

#[tokio::test]
async fn only_enabled_aes_keys_are_rotated() {
    let node = TestNode::start().await;
    let disabled = node.disable(&node.key(KeySpec::Aes256).await.key_id).await;
    for (key, why) in [
        (node.key(KeySpec::EcP256).await, "only AES_256"),
        (node.key(KeySpec::Hmac256).await, "only AES_256"),
        (disabled, "DISABLED"),
    ] {
        let refused = rotate(&node, of(&key.key_id)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(
            refused.message().to_uppercase().contains(&why.to_uppercase()),
            "{}",
            refused.message()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn parallel_changes_of_one_key_average_two_proposals_at_most() {
    let node = &TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    node.control.is_slow.store(true, Ordering::Relaxed);
    let take_count = || node.control.proposals.swap(0, Ordering::Relaxed);
    take_count();

    let mut versions = try_join_all((0..12).map(|_| rotate(node, of(&key_id)))).await.unwrap();
    versions.sort_unstable();
    assert_eq!(versions, (2..14).collect::<Vec<u32>>());
    assert!(take_count() < 24);

    let edits = (0..12).map(|number| {
        let (key_id, description) = (key_id.clone(), format!("edit {number}"));
        let request = v1::UpdateKeyDescriptionRequest { key_id, description, ..Default::default() };
        async move { node.keys("key-admin").update_key_description(request).await }
    });
    try_join_all(edits).await.unwrap();
    assert!(take_count() < 24);
}
