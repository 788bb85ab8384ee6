//! Which calls are retried and hedged.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;
use twinkeep_client::{Error, Outcome, v1};

use crate::fake::{Behavior, Cluster, LONG_HEDGE_DELAY, Node, hello, until, unused_address};

const HELLO_CIPHERTEXT: &[u8] = b"olleh";

fn total(nodes: &[&Node]) -> usize {
    nodes.iter().map(|node| node.seen().len()).sum()
}

#[tokio::test]
async fn unavailable_is_retried_on_another_node() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.refuses(Code::Unavailable);
    let response = cluster.client(&[&one, &two]).encrypt(hello()).await.unwrap();
    assert_eq!(&*response.ciphertext, HELLO_CIPHERTEXT);
    assert_eq!((one.seen().len(), two.seen().len()), (1, 1));
}

#[tokio::test]
async fn hedge_waits_at_least_for_the_hedge_floor() {
    let cluster = Cluster::new();
    let (slow, other) = (cluster.node(), cluster.node());
    slow.set_behavior(Behavior::Slow(Duration::from_millis(300)));
    cluster.hedging_client(&[&slow, &other], Duration::MAX).encrypt(hello()).await.unwrap();
    assert_eq!(other.seen().len(), 0);
    slow.set_behavior(Behavior::Hang);
    let started = Instant::now();
    cluster.hedging_client(&[&slow, &other], LONG_HEDGE_DELAY).encrypt(hello()).await.unwrap();
    assert!(started.elapsed() >= LONG_HEDGE_DELAY, "{:?}", started.elapsed());
}

#[tokio::test]
async fn non_retryable_error_is_not_retried() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    let client = cluster.client(&[&one, &two]);
    for code in [
        Code::InvalidArgument,
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::NotFound,
        Code::FailedPrecondition,
        Code::ResourceExhausted,
    ] {
        one.refuses(code);
        one.clear_seen();
        let error = client.encrypt(hello()).await.unwrap_err();
        assert!(!error.is_retryable(), "{error:?}");
        // The error names the node, because certificate expiry depends on its clock.
        let address = format!("{}: ", one.address);
        let address = if code == Code::Unauthenticated { address } else { String::new() };
        assert_eq!(error.to_string(), address + "as the test says");
        assert_eq!((one.seen().len(), two.seen().len()), (1, 0), "{code:?}");
    }
}

#[tokio::test]
async fn crypto_call_is_tried_three_times_at_most() {
    let cluster = Cluster::new();
    let nodes: Vec<_> = (0..4).map(|_| cluster.node()).collect();
    nodes.iter().for_each(|node| node.refuses(Code::Unavailable));
    let nodes: Vec<_> = nodes.iter().collect();
    let error = cluster.client(&nodes).encrypt(hello()).await.unwrap_err();
    assert!(
        matches!(error, Error::Unavailable { attempts: 3, outcome: Outcome::NotDone, .. }),
        "{error:?}"
    );
    assert_eq!(total(&nodes), 3);
}

#[tokio::test]
async fn corrupted_response_is_retried_on_another_node() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.set_behavior(Behavior::Corrupt);
    let client = cluster.client(&[&one, &two]);
    assert_eq!(&*client.encrypt(hello()).await.unwrap().ciphertext, HELLO_CIPHERTEXT);
    two.set_behavior(Behavior::Corrupt);
    let error = client.encrypt(hello()).await.unwrap_err();
    assert!(matches!(error, Error::Damaged { outcome: Outcome::NotDone, .. }), "{error:?}");
}

#[tokio::test]
async fn write_follows_the_leader_hint_and_later_writes_go_there_directly() {
    let cluster = Cluster::new();
    let (follower, leader) = (cluster.node(), cluster.node());
    follower.set_behavior(Behavior::Refuse(Code::Unavailable, Some(leader.address.clone())));
    let client = cluster.client(&[&follower, &leader]);
    for _ in 0..3 {
        client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
    }
    assert_eq!((follower.seen().len(), leader.seen().len()), (1, 3));
}

#[tokio::test]
async fn write_waits_for_a_leader_and_keeps_its_token() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.refuses(Code::Unavailable);
    two.refuses(Code::Unavailable);
    let client = cluster.client(&[&one, &two]);
    let creating = tokio::spawn({
        let client = client.clone();
        async move { client.create_key(v1::CreateKeyRequest::default()).await }
    });
    until("the write is not retried", || total(&[&one, &two]) >= 4).await;
    two.set_behavior(Behavior::Respond);
    creating.await.unwrap().unwrap();

    let seen: Vec<_> = one.seen().into_iter().chain(two.seen()).collect();

    assert!(seen.iter().all(|call| call.token.len() == 16 && call.token == seen[0].token));

    // A new call gets a new token, and so creates another key.
    two.clear_seen();
    client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
    assert_ne!(two.seen()[0].token, seen[0].token);
}

#[tokio::test]
async fn token_of_the_caller_is_kept() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let request =
        v1::CreateKeyRequest { idempotency_token: vec![9; 16].into(), ..Default::default() };
    cluster.client(&[&node]).create_key(request).await.unwrap();
    assert_eq!(node.seen()[0].token, [9; 16]);
}

#[tokio::test]
async fn once_write_is_not_sent_twice() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.refuses(Code::Unavailable);
    let client = cluster.client(&[&one, &two]);
    let error = client.admit_node(v1::AdmitNodeRequest::default()).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");

    assert_eq!((one.seen().len(), two.seen().len()), (1, 0));
}

/// Without the token, a retry with a revision would fail as if it conflicted with another write,
/// and a retry without one would undo another caller's write.
#[tokio::test]
async fn key_update_is_retried_with_the_same_token() {
    for expected_revision in [0, 7] {
        let cluster = Cluster::new();
        let (one, two) = (cluster.node(), cluster.node());
        one.refuses(Code::Unavailable);
        let client = cluster.client(&[&one, &two]);
        let request = v1::EnableKeyRequest { expected_revision, ..Default::default() };
        client.enable_key(request).await.unwrap();
        let (first, second) = (one.seen().remove(0), two.seen().remove(0));
        assert_eq!(first.token.len(), 16);
        assert_eq!(first.token, second.token);
    }
}

#[tokio::test]
async fn unsent_write_goes_to_another_node() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.builder(&[]).follow_topology(false);
    let client = client
        .endpoint_in("zone-a", unused_address())
        .endpoint_in("zone-b", &node.address)
        .build()
        .unwrap();
    client.admit_node(v1::AdmitNodeRequest::default()).await.unwrap();
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn broken_connection_makes_the_outcome_of_a_once_write_unknown() {
    let cluster = Cluster::new();
    let (mut one, two) = (cluster.node(), cluster.node());
    one.set_behavior(Behavior::Hang);
    let client = cluster.client(&[&one, &two]);
    let admitting =
        tokio::spawn(async move { client.admit_node(v1::AdmitNodeRequest::default()).await });
    while one.seen().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    one.kill();
    let error = admitting.await.unwrap().unwrap_err();
    assert!(error.is_retryable());
    assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
    assert!(two.seen().is_empty());
}

#[tokio::test]
async fn call_to_an_unresponsive_node_ends_at_its_deadline() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.set_behavior(Behavior::Hang);
    let client = cluster.patient_client(&[&node]).with_deadline(Duration::from_millis(300));
    let started = Instant::now();
    let error = client.encrypt(hello()).await.unwrap_err();
    assert!(
        matches!(error, Error::DeadlineExceeded { outcome: Outcome::NotDone, .. }),
        "{error:?}"
    );
    let error = client.create_key(v1::CreateKeyRequest::default()).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
    let took = started.elapsed();
    assert!((600..10_000).contains(&took.as_millis()), "{took:?}");
}

#[tokio::test]
async fn pinned_call_gets_one_attempt() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.refuses(Code::Unavailable);
    let client = cluster.client(&[&one, &two]);
    let bound = client.at(&one.address).unwrap();
    bound.encrypt(hello()).await.unwrap_err();
    bound.create_key(v1::CreateKeyRequest::default()).await.unwrap_err();
    assert_eq!((one.seen().len(), two.seen().len()), (2, 0));
    let gone = client.at(&unused_address()).unwrap();
    let error = gone.encrypt(hello()).await.unwrap_err();
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn non_retryable_error_ends_the_call_despite_a_pending_attempt() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.set_behavior(Behavior::Hang);
    two.refuses(Code::PermissionDenied);
    let client = cluster.hedging_client(&[&one, &two], Duration::ZERO);
    let started = Instant::now();
    let error = client.with_deadline(Duration::from_secs(60)).encrypt(hello()).await.unwrap_err();
    assert!(matches!(error, Error::Denied(_)), "{error:?}");
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
}

/// Otherwise each write would wait for the leader in an unresponsive zone, and then for that zone's
/// other nodes.
#[tokio::test]
async fn write_starts_at_the_node_that_won_the_last_hedge() {
    let cluster = Cluster::new();
    let nodes: Vec<_> = (0..4).map(|_| cluster.node()).collect();
    let client = cluster.hedging_client(&nodes.iter().collect::<Vec<_>>(), LONG_HEDGE_DELAY);
    // Nodes 0 and 2 are in the local zone.
    nodes[0].set_behavior(Behavior::Hang);
    nodes[2].set_behavior(Behavior::Hang);
    for _ in 0..4 {
        client.create_key(v1::CreateKeyRequest::default()).await.unwrap();
    }
    assert_eq!(total(&[&nodes[0], &nodes[2]]), 1);
    assert_eq!(total(&[&nodes[1], &nodes[3]]), 4);
}

#[tokio::test]
async fn circular_leader_hints_do_not_cause_a_retry_storm() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    one.set_behavior(Behavior::Refuse(Code::Unavailable, Some(two.address.clone())));
    two.set_behavior(Behavior::Refuse(Code::Unavailable, Some(one.address.clone())));
    let client = cluster.client(&[&one, &two]).with_deadline(Duration::from_secs(1));
    client.create_key(v1::CreateKeyRequest::default()).await.unwrap_err();
    assert!(total(&[&one, &two]) < 50, "{} attempts in a second", total(&[&one, &two]));
}

#[tokio::test]
async fn failure_without_effect_is_reported_as_not_done() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    let client = cluster.client(&[&one, &two]);
    // Crypto calls and reads change nothing, whatever the error.
    for code in [Code::Internal, Code::Unknown] {
        one.refuses(code);
        two.refuses(code);
        let error = client.encrypt(hello()).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotDone, "{error:?}");
        let error = client.admit_node(v1::AdmitNodeRequest::default()).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
    }

    // If the node guarantees that nothing was changed, even a `Once` call is retried.
    one.set_behavior(Behavior::RefuseNotDone(Code::Unavailable));
    two.set_behavior(Behavior::Respond);
    two.clear_seen();
    client.admit_node(v1::AdmitNodeRequest::default()).await.unwrap();
    assert_eq!(two.seen().len(), 1);
    two.set_behavior(Behavior::RefuseNotDone(Code::Unavailable));
    let hurried = client.with_deadline(Duration::from_millis(300));
    let calls = (0..20).map(|_| hurried.admit_node(v1::AdmitNodeRequest::default()));
    let errors = futures::future::join_all(calls).await.into_iter().map(Result::unwrap_err);
    let known = errors.filter(|error| error.outcome() == Outcome::NotDone).count();
    // The deadline may interrupt an attempt, whose outcome is then unknown. Backoffs are a hundred
    // times longer than attempts, so that is rare.
    assert!(known >= 10, "{known} of 20");
}
