//! An error has the same reason as a status, in a batch and on a stream.

use tonic::Status;
use tonic_types::StatusExt as _;
use twinkeep_core::access::Role;
use twinkeep_proto::v1::{self, ErrorReason, KeySpec};
use v1::crypto_stream_request::Body;

use crate::node::{MAIN, OTHER, TestNode, on_instance};

fn reason(status: &Status) -> String {
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.domain, "twinkeep");
    info.reason
}

fn name(reason: ErrorReason) -> &'static str {
    reason.as_str_name().strip_prefix("ERROR_REASON_").unwrap()
}

fn under(key_id: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { key_id: key_id.to_owned(), plaintext: "x".into(), ..Default::default() }
}

#[tokio::test]
async fn call_batch_and_stream_agree() {
    let node = TestNode::start().await;
    let good = node.key(KeySpec::Aes256).await.key_id;
    let disabled = node.key(KeySpec::Aes256).await.key_id;
    node.disable(&disabled).await;
    let signing = node.key(KeySpec::Ed25519).await.key_id;
    let foreign = node.key_in(OTHER, KeySpec::Aes256, v1::KeyUsage::Unspecified).await.key_id;
    node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
    let mut crypto = node.crypto("app");
    let cases = [
        (under("not a key"), "INVALID_FIELD"),
        (under(&disabled), "KEY_DISABLED"),
        (under(&signing), "WRONG_KEY_USAGE"),
        // A reason must not reveal that another instance's key exists.
        (under(&foreign), "PERMISSION_DENIED"),
        (under("key-00000000000000000000000000000000"), "PERMISSION_DENIED"),
        (v1::EncryptRequest { plaintext_crc32c: Some(1), ..under(&good) }, "CHECKSUM_MISMATCH"),
    ];
    for (request, expected) in cases {
        assert_eq!(reason(&crypto.encrypt(request.clone()).await.unwrap_err()), expected);

        let batch = v1::EncryptBatchRequest { items: vec![request.clone()], min_state_index: 0 };
        let item = crypto.encrypt_batch(batch).await.unwrap().into_inner().results.remove(0);
        let Some(v1::encrypt_result::Result::Error(error)) = item.result else {
            panic!("batch item succeeded, expected {expected}")
        };
        assert_eq!(name(error.reason()), expected);

        let body = Some(Body::Encrypt(request));
        let call = v1::CryptoStreamRequest { call_id: 1, body, ..Default::default() };
        let mut stream = crypto.crypto_stream(tokio_stream::iter([call])).await.unwrap();
        let response = stream.get_mut().message().await.unwrap().unwrap();
        let Some(v1::crypto_stream_response::Result::Error(error)) = response.result else {
            panic!("stream call succeeded, expected {expected}")
        };
        assert_eq!(name(error.reason()), expected);
    }
}

#[tokio::test]
async fn refused_changes_have_reasons() {
    let node = TestNode::start().await;
    let mut keys = node.keys("key-admin");
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let stale = v1::DisableKeyRequest { key_id, expected_revision: 999_999, ..Default::default() };
    assert_eq!(reason(&keys.disable_key(stale).await.unwrap_err()), "REVISION_MISMATCH");
    let key_id = node.key(KeySpec::Ed25519).await.key_id;
    let signing = v1::RotateKeyRequest { key_id, ..Default::default() };
    assert_eq!(reason(&keys.rotate_key(signing).await.unwrap_err()), "KEY_NOT_ROTATABLE");
}
