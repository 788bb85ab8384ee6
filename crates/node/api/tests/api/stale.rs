//! Nodes whose state may be old: what they still do, and what a change says of them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use tonic::Code;
use twinkeep_core::access::Role;
use twinkeep_core::id::NodeId;
use twinkeep_core::key::KeyEvent;
use twinkeep_pipeline::ports::{Freshness, Laggard};
use twinkeep_proto::v1::{self, when_stale};
use twinkeep_state::command::Command;

use crate::node::{START_MS, TestNode, reason_of};

const DEFAULT: Duration = Duration::from_secs(30);

fn stale(age: Duration) -> Freshness {
    Freshness::Stale { age: Some(age) }
}

async fn key_with(node: &TestNode, choice: when_stale::Choice) -> v1::Key {
    let when_stale = Some(v1::WhenStale { choice: Some(choice) });
    let request = v1::CreateKeyRequest {
        instance_id: crate::node::MAIN.to_string(),
        spec: v1::KeySpec::Aes256.into(),
        when_stale,
        ..Default::default()
    };
    let response = node.keys("key-admin").create_key(request).await.unwrap().into_inner();
    let key = response.key.unwrap();
    assert_eq!(key.when_stale, when_stale);
    key
}

async fn encrypt(node: &TestNode, key_id: &str) -> Result<v1::EncryptResponse, tonic::Status> {
    let request = v1::EncryptRequest {
        key_id: key_id.to_owned(),
        plaintext: b"hello"[..].into(),
        ..Default::default()
    };
    node.crypto("key-user").encrypt(request).await.map(tonic::Response::into_inner)
}

#[tokio::test(start_paused = true)]
async fn stale_node_uses_a_key_for_30_seconds_and_reports_its_state_age() {
    let node = TestNode::start().await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    assert_eq!(encrypt(&node, &key_id).await.unwrap().state_age_ms, 0);
    node.control.set_freshness(stale(Duration::from_millis(6_500)));
    assert_eq!(encrypt(&node, &key_id).await.unwrap().state_age_ms, 6_500);
    node.control.set_freshness(stale(DEFAULT));
    let refused = encrypt(&node, &key_id).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert_eq!(
        refused.message(),
        "this node has not heard from a leader for 30 s, and its state is too stale for this \
         call; call another node"
    );
    node.control.set_freshness(Freshness::Stale { age: None });
    let refused = encrypt(&node, &key_id).await.unwrap_err();
    assert!(refused.message().contains("since it started"), "{}", refused.message());
}

#[tokio::test(start_paused = true)]
async fn override_keeps_all_but_fail_closed_keys_usable() {
    let node = TestNode::start().await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    let closed = key_with(&node, when_stale::Choice::FailClosed(v1::FailClosed {})).await.key_id;
    let describe = || async {
        let request = v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        reason_of(&node.keys("key-admin").describe_key(request).await)
    };
    node.control.set_freshness(stale(DEFAULT));
    assert_eq!(describe().await, "STALE_STATE");
    *node.control.keep_serving.lock() = DEFAULT;
    assert_eq!(encrypt(&node, &key_id).await.unwrap().state_age_ms, 30_000);
    assert_eq!(describe().await, "OK");
    assert_eq!(reason_of(&encrypt(&node, &closed).await), "STALE_STATE");
    let status = node.clusters("admin").get_status(v1::GetStatusRequest::default()).await;
    assert_eq!(status.unwrap().into_inner().observations.unwrap().keep_serving_s, 30);
}

/// A revocation that had succeeded was not in force for these reads.
#[tokio::test]
async fn after_the_grace_period_admins_read_only_the_clusters_health() {
    let node = crate::node::Json::start().await;
    let check = async |expected: &str| {
        for rpc in ["ListRoleBindings", "ListPolicies", "ListInstances", "ListApprovals"] {
            assert_eq!(node.reason("admin", rpc, json!({})).await, expected, "{rpc}");
        }
        let tail = node.audits("auditor").tail_audit(v1::TailAuditRequest::default()).await;
        assert_eq!(reason_of(&tail), expected);
        for rpc in ["GetStatus", "ListMembers", "GetCallerIdentity"] {
            node.ok("admin", rpc, json!({})).await;
        }
    };
    node.control.set_freshness(stale(DEFAULT / 2));
    check("OK").await;
    node.control.set_freshness(stale(DEFAULT));
    check("STALE_STATE").await;
    *node.control.keep_serving.lock() = DEFAULT;
    check("OK").await;
}

#[tokio::test(start_paused = true)]
async fn stale_node_never_uses_a_fail_closed_key() {
    let node = TestNode::start().await;
    let closed = key_with(&node, when_stale::Choice::FailClosed(v1::FailClosed {})).await.key_id;
    let short = key_with(&node, when_stale::Choice::GraceS(60)).await.key_id;
    encrypt(&node, &closed).await.unwrap();
    node.control.set_freshness(stale(Duration::from_millis(5_001)));
    assert_eq!(encrypt(&node, &closed).await.unwrap_err().code(), Code::Unavailable);
    encrypt(&node, &short).await.unwrap();
    node.control.set_freshness(stale(Duration::from_secs(60)));
    assert_eq!(encrypt(&node, &short).await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_disk_reveals_no_key_and_operators_still_see_the_node() {
    let node = TestNode::start().await;
    let known = node.key(v1::KeySpec::Aes256).await.key_id;
    node.control.is_disk_confirmed.store(false, Ordering::Relaxed);
    let refusals = [
        encrypt(&node, &known).await.unwrap_err(),
        encrypt(&node, &format!("key-{:032x}", 7)).await.unwrap_err(),
        node.keys("key-admin").list_keys(v1::ListKeysRequest::default()).await.unwrap_err(),
    ];
    for refused in refusals {
        assert_eq!(refused.code(), Code::Unavailable);
        assert!(refused.message().contains("not rolled back"), "{}", refused.message());
    }
    let status = node.clusters("admin").get_status(v1::GetStatusRequest::default()).await;
    assert!(status.unwrap().into_inner().disk_unconfirmed);
    node.control.is_disk_confirmed.store(true, Ordering::Relaxed);
    encrypt(&node, &known).await.unwrap();
}

/// As where the process is stopped between reading the key's state and the result, and the key is
/// disabled meanwhile.
#[tokio::test(start_paused = true)]
async fn lease_that_expires_during_a_call_gives_no_result() {
    let node = TestNode::start().await;
    let closed = key_with(&node, when_stale::Choice::FailClosed(v1::FailClosed {})).await.key_id;
    let control = Arc::clone(&node.control);
    node.custody.while_opening(move || control.set_freshness(stale(Duration::from_secs(6))));
    let refused = encrypt(&node, &closed).await.unwrap_err();
    assert!(refused.message().contains("has not heard from a leader"), "{}", refused.message());
}

/// The lease was read after the key was compared. A node that was cut off, and heard of a disable
/// and got a lease between the two, gave a result for a call that was sent after
/// `effective_everywhere`.
#[tokio::test(start_paused = true)]
async fn lease_that_comes_with_a_disable_does_not_vouch_for_the_key_as_it_was_before() {
    let node = TestNode::start().await;
    let closed = key_with(&node, when_stale::Choice::FailClosed(v1::FailClosed {})).await.key_id;
    node.control.set_freshness(stale(Duration::from_secs(6)));
    let key_id = closed.clone();
    node.control.before_lease(move |control| {
        control.move_key(&key_id, KeyEvent::Disable);
        control.set_freshness(Freshness::Fresh);
    });
    let refused = encrypt(&node, &closed).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{}", refused.message());
}

#[tokio::test(start_paused = true)]
async fn missing_or_excessive_stale_policy_is_refused_by_its_field() {
    let node = TestNode::start().await;
    let create = |choice| {
        let request = v1::CreateKeyRequest {
            instance_id: crate::node::MAIN.to_string(),
            spec: v1::KeySpec::Aes256.into(),
            when_stale: Some(v1::WhenStale { choice }),
            ..Default::default()
        };
        let mut keys = node.keys("key-admin");
        async move { keys.create_key(request).await.unwrap_err() }
    };
    for (choice, text) in [
        (None, "when_stale"),
        (Some(when_stale::Choice::GraceS(0)), "when_stale.grace_s"),
        (Some(when_stale::Choice::GraceS(86_401)), "when_stale.grace_s"),
    ] {
        let refused = create(choice).await;
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(text), "{}", refused.message());
    }
}

async fn disable(node: &TestNode, key_id: &str) -> v1::DisableKeyResponse {
    let request = v1::DisableKeyRequest { key_id: key_id.to_owned(), ..Default::default() };
    node.keys("key-admin").disable_key(request).await.unwrap().into_inner()
}

fn laggard(lease_left_ms: i64) -> Vec<Laggard> {
    vec![Laggard::silent(NodeId::FIRST, lease_left_ms)]
}

async fn set_grace(node: &TestNode, key_id: &str, seconds: u32) -> v1::SetKeyGracePeriodResponse {
    let request = v1::SetKeyGracePeriodRequest {
        key_id: key_id.to_owned(),
        when_stale: Some(v1::WhenStale { choice: Some(when_stale::Choice::GraceS(seconds)) }),
        ..Default::default()
    };
    node.keys("key-admin").set_key_grace_period(request).await.unwrap().into_inner()
}

#[tokio::test(start_paused = true)]
async fn disable_waits_out_the_default_period_or_fails_as_stored() {
    let node = TestNode::start().await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    node.control.set_laggards(laggard(0));
    let request = v1::DisableKeyRequest { key_id: key_id.clone(), ..Default::default() };
    for _ in 0..2 {
        let mut request = tonic::Request::new(request.clone());
        request.set_timeout(Duration::from_secs(10));
        let failed = node.keys("key-admin").disable_key(request).await;
        assert_eq!(reason_of(&failed), "NOT_IN_FORCE");
        assert!(failed.unwrap_err().message().starts_with("the change is stored"));
    }

    node.control.set_laggards(laggard(-20_000));
    let began = tokio::time::Instant::now();
    assert!(disable(&node, &key_id).await.effective_everywhere);
    assert_eq!(began.elapsed().as_secs(), 5);

    let stopped = Laggard { has_stopped: true, ..Laggard::silent(NodeId::FIRST, 0) };
    node.control.set_laggards(vec![stopped]);
    assert!(disable(&node, &key_id).await.effective_everywhere);
    assert_eq!(began.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn repeated_deletion_of_an_alias_waits_for_an_instances_key_admin() {
    let node = crate::node::Json::start().await;
    node.bind("ann", &[crate::node::on_instance(Role::KeyAdmin, crate::node::MAIN)]);
    node.control.set_laggards(laggard(0));
    let began = tokio::time::Instant::now();
    let reason = node.reason("ann", "DeleteAlias", json!({"alias": "main/alias/gone"})).await;
    assert_eq!((reason.as_str(), began.elapsed().as_secs()), ("PERMISSION_DENIED", 25));
}

#[tokio::test(start_paused = true)]
async fn only_a_longer_period_is_pending_and_only_in_its_scope() {
    let node = TestNode::start().await;
    let default = node.key(v1::KeySpec::Aes256).await.key_id;
    let long = key_with(&node, when_stale::Choice::GraceS(105)).await.key_id;
    node.control.set_laggards(laggard(-30_000));
    assert!(disable(&node, &default).await.effective_everywhere);
    let zone = v1::PendingZone { zone: "zone-a".to_owned(), until_unix_ms: START_MS + 71_000 };
    assert_eq!(disable(&node, &long).await.pending_in, [zone]);

    for (instance, is_effective) in [(crate::node::MAIN, false), (crate::node::OTHER, true)] {
        let request = v1::ReleaseInstanceRequest {
            instance_id: instance.to_string(),
            pending_window_days: 7,
            ..Default::default()
        };
        let response = node.instances("admin").release_instance(request).await.unwrap();
        assert_eq!(response.into_inner().effective_everywhere, is_effective);
    }
}

#[tokio::test(start_paused = true)]
async fn shortened_period_counts_once_the_node_has_applied_it() {
    let node = TestNode::start().await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    node.control.set_laggards(laggard(-30_000));
    assert_eq!(set_grace(&node, &key_id, 3600).await.pending_in, []);
    let shortened = set_grace(&node, &key_id, 10).await;
    assert_eq!(shortened.pending_in.len(), 1);
    assert!(!disable(&node, &key_id).await.effective_everywhere);

    let synced_index = shortened.state_index;
    node.control.set_laggards(vec![Laggard { synced_index, ..laggard(-30_000)[0] }]);
    assert!(disable(&node, &key_id).await.effective_everywhere);

    // The next leader does not know what the node has applied.
    node.control.set_laggards(laggard(-30_000));
    node.control.apply(None, Command::ForgetGrace { upto: synced_index });
    assert!(disable(&node, &key_id).await.effective_everywhere);
}

#[tokio::test(start_paused = true)]
async fn node_that_lacks_the_raise_has_the_former_default() {
    let node = TestNode::start().await;
    node.control.store_as_version(26);
    let default = node.key(v1::KeySpec::Aes256).await.key_id;
    let short = key_with(&node, when_stale::Choice::GraceS(20)).await.key_id;
    node.control.migrate();
    node.control.set_laggards(laggard(-30_000));
    assert!(!disable(&node, &default).await.effective_everywhere);
    assert!(disable(&node, &short).await.effective_everywhere);
}
