//! A node sheds the cryptographic calls that allow it, instead of making them wait for its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::select;
use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use tonic::Request;
use twinkeep_audit::{LOSS_WINDOW, Log};
use twinkeep_proto::metadata::MAY_SHED;
use twinkeep_proto::v1;
use v1::crypto_stream_request::Body;
use v1::crypto_stream_response::Result as CallResult;
use v1::{ErrorReason, KeySpec, KeyUsage};

use crate::node::{MAIN, TestNode, reason_of};
use crate::time::assert_waits;

fn may_shed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(MAY_SHED, "1".parse().unwrap());
    request
}

/// Runs a call while the audit disk works. It is blocked at all other times.
async fn unblocked<T>(node: &TestNode, call: impl Future<Output = T>) -> T {
    let mut call = Box::pin(call);
    loop {
        tokio::select! {
            result = &mut call => return result,
            () = sleep(Duration::from_millis(1)) => node.audit.write_queued(),
        }
    }
}

/// Returns a node with a blocked audit disk, and a request that waits for that disk.
async fn blocked_node() -> (TestNode, v1::SignRequest) {
    let node = TestNode::with_log(Log::open_by_hand).await;
    let key = unblocked(&node, node.key_in(MAIN, KeySpec::EcP256, KeyUsage::SignVerify)).await;
    let message = b"message"[..].into();
    (node, v1::SignRequest { key_id: key.key_id, message, ..Default::default() })
}

#[tokio::test(start_paused = true)]
async fn blocked_disk_sheds_calls_batches_and_stream_messages_and_records_each() {
    let (node, sign) = blocked_node().await;
    let before = node.recorded().len();
    let mut crypto = node.crypto("key-user");
    // The first call learns of the blocked disk while it waits, and its signature is withheld.
    assert_eq!(reason_of(&crypto.sign(may_shed(sign.clone())).await), "NODE_SLOW");
    sleep(LOSS_WINDOW).await;

    let random = v1::GenerateRandomRequest::default();
    assert_eq!(reason_of(&crypto.generate_random(may_shed(random)).await), "NODE_SLOW");
    let batch = v1::SignBatchRequest { items: vec![sign.clone()], min_state_index: 0 };
    assert_eq!(reason_of(&crypto.sign_batch(may_shed(batch)).await), "NODE_SLOW");
    let body = Some(Body::Sign(sign));
    let message = v1::CryptoStreamRequest { body, may_shed: true, ..Default::default() };
    let opened = crypto.crypto_stream(stream::iter([message])).await.unwrap();
    let response = opened.into_inner().next().await.unwrap().unwrap();
    let Some(CallResult::Error(error)) = response.result else { panic!("the call was served") };
    assert_eq!(error.reason(), ErrorReason::NodeSlow);

    node.audit.write_queued();
    let records = node.recorded().split_off(before);
    assert_eq!(records[0].operation.as_str(), "Sign");
    let later = records[1..].iter().map(|call| (call.operation.as_str(), call.outcome.as_str()));
    let expected = [
        ("GenerateRandom", "UNAVAILABLE"),
        ("SignBatch", "UNAVAILABLE"),
        ("CryptoStream", "OK"),
        ("Sign", "UNAVAILABLE"),
    ];
    assert_eq!(later.collect::<Vec<_>>(), expected);
    assert!(records.iter().all(|call| call.principal.name.as_str() == "key-user"));
}

#[tokio::test(start_paused = true)]
async fn batch_is_shed_as_a_whole_when_its_items_find_the_disk_blocked() {
    let (node, sign) = blocked_node().await;
    let batch = v1::SignBatchRequest { items: vec![sign; 40], min_state_index: 0 };
    assert_eq!(reason_of(&node.crypto("key-user").sign_batch(may_shed(batch)).await), "NODE_SLOW");
}

#[tokio::test(start_paused = true)]
async fn every_call_of_a_group_waits_for_the_disk_and_is_shed_or_cancelled_by_its_own_choice() {
    let (node, sign) = blocked_node().await;
    node.clock.stop();
    let mut crypto = node.crypto("key-user");
    // Opens the key. With the clock stopped, this commit also counts as fast.
    unblocked(&node, crypto.sign(sign.clone())).await.unwrap();
    let message = |call_id, body| v1::CryptoStreamRequest {
        call_id,
        body: Some(body),
        may_shed: call_id > 3,
        ..Default::default()
    };
    let mut messages: Vec<_> = (1..=6).map(|id| message(id, Body::Sign(sign.clone()))).collect();
    messages.push(message(1, Body::Cancel(Default::default())));
    let responses = crypto.crypto_stream(stream::iter(messages)).await.unwrap().into_inner();
    let mut reasons = responses.map(|response| match response.unwrap() {
        v1::CryptoStreamResponse { call_id, result: Some(CallResult::Error(error)), .. } => {
            (call_id, Some(error.reason()))
        }
        response => (response.call_id, None),
    });
    let (cancelled, shed) = (Some(ErrorReason::Cancelled), Some(ErrorReason::NodeSlow));
    let early: BTreeMap<_, _> = reasons.by_ref().take(4).collect().await;
    assert_eq!(early, BTreeMap::from([(1, cancelled), (4, shed), (5, shed), (6, shed)]));
    let late: BTreeMap<_, _> = unblocked(&node, reasons.collect()).await;
    assert_eq!(late, BTreeMap::from([(2, None), (3, None)]));
}

#[tokio::test(start_paused = true)]
async fn writes_and_calls_that_do_not_allow_shedding_wait_for_the_disk() {
    let (node, sign) = blocked_node().await;
    let create = v1::CreateKeyRequest {
        instance_id: MAIN.to_string(),
        spec: KeySpec::Aes256.into(),
        ..Default::default()
    };
    let (mut crypto, mut keys) = (node.crypto("key-user"), node.keys("key-admin"));
    let mut signing = Box::pin(crypto.sign(sign));
    let mut writing = Box::pin(keys.create_key(may_shed(create)));
    assert_waits(&mut select(&mut signing, &mut writing), 20 * LOSS_WINDOW).await;
    assert!(node.audit.status().waiting_records >= 2, "both calls wait for their records");
    assert_eq!(reason_of(&unblocked(&node, signing).await), "OK");
    assert_eq!(reason_of(&unblocked(&node, writing).await), "OK");
}

#[tokio::test(start_paused = true)]
async fn call_is_shed_when_the_state_that_it_needs_is_not_applied() {
    let node = TestNode::start().await;
    let mut crypto = node.crypto("key-user");
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let ahead = v1::EncryptRequest { key_id, min_state_index: 1 << 40, ..Default::default() };
    assert_eq!(reason_of(&crypto.encrypt(may_shed(ahead)).await), "NODE_SLOW");

    node.control.mark_durable(node.control.applied());
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let plaintext = b"hello"[..].into();
    let unmarked = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
    assert_eq!(reason_of(&crypto.encrypt(may_shed(unmarked)).await), "NODE_SLOW");
}
