//! The rate limits of control calls, on a stopped clock.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use tonic::Code;
use tonic_types::StatusExt as _;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_proto::{metadata, v1};

use crate::node::{Json, MAIN, OTHER, base64, on_instance};

/// The calls that a limit of one per second admits at once.
const BURST: usize = 30;
const LIMITED: &str = "RATE_LIMITED";

/// Starts a node with these limits. `bob` and `cy` manage the keys of `main`, and `eve` those of
/// `other`.
async fn limited(limits: Value) -> Json {
    let node = Json::start().await;
    node.clock.stop();
    for (caller, instance) in [("bob", MAIN), ("cy", MAIN), ("eve", OTHER)] {
        node.bind(caller, &[Role::KeyAdmin, Role::KeyUser].map(|role| on_instance(role, instance)));
    }
    node.ok("admin", "SetRateLimits", limits).await;
    node
}

fn key_in(instance: &str) -> Value {
    json!({"spec": "KEY_SPEC_AES_256", "instanceId": instance})
}

/// Repeats a call until it is rate limited, and returns how many calls came before that.
async fn admitted(node: &Json, caller: &str, rpc: &str, body: Value) -> usize {
    for count in 0..=BURST {
        if node.reason(caller, rpc, body.clone()).await == LIMITED {
            return count;
        }
    }
    usize::MAX
}

#[tokio::test]
async fn new_cluster_has_rate_limits_and_a_change_keeps_those_that_it_omits() {
    let node = Json::start().await;
    let mut expected = json!({
        "instanceWritesPerS": 200, "instanceReadsPerS": 2000,
        "callerWritesPerS": 100, "callerReadsPerS": 1000,
    });
    assert_eq!(node.ok("auditor", "GetStatus", json!({})).await["rateLimits"], expected);
    expected["callerWritesPerS"] = json!(7);
    let set = node.ok("admin", "SetRateLimits", json!({"callerWritesPerS": 7})).await;
    assert_eq!(set["rateLimits"], expected);
}

#[tokio::test]
async fn only_a_cluster_admin_sets_rate_limits() {
    let node = Json::start().await;
    let off = json!({"callerWritesPerS": 0});
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    assert_eq!(node.reason("eve", "SetRateLimits", off.clone()).await, "PERMISSION_DENIED");
    node.ok("admin", "SetRateLimits", off).await;
}

#[tokio::test]
async fn caller_over_its_write_limit_gets_a_retry_delay_and_keeps_its_other_calls() {
    let node = limited(json!({"callerWritesPerS": 1})).await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    assert_eq!(admitted(&node, "bob", "CreateKey", key_in("main")).await, BURST);

    let proposals = node.control.proposals.load(Ordering::Relaxed);
    let request = v1::RotateKeyRequest { key_id: key_id.clone(), ..Default::default() };
    let status = node.keys("bob").rotate_key(request).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.get_details_error_info().unwrap().reason, LIMITED);
    assert!(status.message().contains("--caller-writes"), "{}", status.message());
    let delay = status.get_details_retry_info().unwrap().retry_delay.unwrap();
    assert_eq!(delay, Duration::from_secs(1));
    assert_eq!(status.metadata().get(metadata::PUSHBACK_MS).unwrap(), "1000");
    assert!(status.metadata().contains_key(metadata::NOT_DONE));
    assert_eq!(node.control.proposals.load(Ordering::Relaxed), proposals);

    node.ok("bob", "DescribeKey", json!({"keyId": key_id})).await;
    node.ok("bob", "Encrypt", json!({"keyId": key_id, "plaintext": base64("x")})).await;
    node.ok("cy", "CreateKey", key_in("main")).await;
    let records = node.recorded();
    let refused = records.iter().find(|call| call.operation.as_str() == "RotateKey").unwrap();
    assert_eq!((refused.instance, refused.outcome.as_str()), (MAIN, "RESOURCE_EXHAUSTED"));

    node.clock.advance(delay);
    assert_eq!(admitted(&node, "bob", "CreateKey", key_in("main")).await, 1);
}

#[tokio::test]
async fn instance_limit_is_shared_by_its_callers_and_spent_by_nobody_else() {
    let node = limited(json!({"instanceWritesPerS": 1})).await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    node.template("reader", "main", "secret-reader", &[]).await;
    node.template("reader", "other", "secret-admin", &[]).await;
    let secret = json!({"name": "db", "value": base64("x"), "instanceId": "main"});
    for _ in 0..BURST {
        for (caller, rpc, body) in [
            ("eve", "CreateKey", key_in("main")),
            ("eve", "RotateKey", json!({"keyId": key_id})),
            ("reader", "CreateSecret", secret.clone()),
        ] {
            assert_eq!(node.reason(caller, rpc, body).await, "PERMISSION_DENIED", "{rpc}");
        }
    }
    // It is authorized twice, for the secret and for its key, and counts once.
    node.template("cy", "main", "secret-admin", &[]).await;
    node.ok("cy", "CreateSecret", json!({"name": "db", "value": base64("x"), "keyId": key_id}))
        .await;

    assert_eq!(admitted(&node, "bob", "CreateKey", key_in("main")).await, BURST - 2);
    node.fails("cy", "CreateKey", key_in("main"), LIMITED, "--instance-writes").await;
    assert_eq!(node.reason("eve", "CreateKey", key_in("main")).await, "PERMISSION_DENIED");
    assert_eq!(admitted(&node, "eve", "CreateKey", key_in("other")).await, BURST);
}

#[tokio::test]
async fn read_limit_counts_lists_and_not_the_use_of_keys_or_secrets() {
    let node = limited(json!({"instanceReadsPerS": 1})).await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    node.template("bob", "main", "secret-admin", &[]).await;
    node.ok("bob", "CreateSecret", json!({"name": "db", "value": base64("x")})).await;
    let main = json!({"instanceId": "main"});
    assert_eq!(admitted(&node, "bob", "ListSecrets", main.clone()).await, BURST);
    for (rpc, body) in [
        ("ListKeys", main.clone()),
        ("ListAliases", main),
        ("DescribeKey", json!({"keyId": key_id})),
        ("DescribeSecret", json!({"name": "db"})),
    ] {
        node.fails("bob", rpc, body, LIMITED, "--instance-reads").await;
    }
    node.ok("bob", "GetSecretValue", json!({"name": "db"})).await;
    node.ok("bob", "Encrypt", json!({"keyId": key_id, "plaintext": base64("x")})).await;
}

#[tokio::test]
async fn instance_admin_revokes_a_caller_that_has_exhausted_the_instance() {
    let node = limited(json!({"instanceWritesPerS": 1, "instanceReadsPerS": 1})).await;
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    node.bind("ann", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    assert_eq!(admitted(&node, "bob", "CreateKey", key_in("main")).await, BURST - 1);
    assert_eq!(admitted(&node, "bob", "DescribeKey", json!({"keyId": key_id})).await, BURST);

    node.ok("ann", "ListPolicies", json!({"filter": {"instanceId": "main"}})).await;
    let grants = json!([{"role": "ROLE_KEY_ADMIN", "instanceId": "main"}]);
    node.ok("ann", "RevokeRoles", json!({"caller": "bob", "grants": grants})).await;
    node.ok("ann", "DisableKey", json!({"keyId": key_id})).await;
}

#[tokio::test]
async fn flood_under_a_cluster_admins_name_does_not_block_its_administration() {
    let node = limited(json!({"callerWritesPerS": 1, "callerReadsPerS": 1})).await;
    let roles = [Role::Admin, Role::Operator, Role::KeyAdmin];
    node.bind("root", &roles.map(|role| Grant { role, scope: Scope::Cluster }));
    let token = node.ok("root", "CreateToken", json!({"caller": "root"})).await;
    let stolen = format!("Bearer {}", token["token"].as_str().unwrap());
    assert_eq!(admitted(&node, &stolen, "CreateKey", key_in("main")).await, BURST);
    assert_eq!(admitted(&node, &stolen, "ListKeys", json!({"instanceId": "main"})).await, BURST);

    node.ok("root", "ListCredentials", json!({})).await;
    node.ok("root", "RevokeToken", json!({"tokenId": token["credential"]["id"]})).await;
    node.ok("root", "SetClusterClock", json!({})).await;
    node.ok("root", "SetRateLimits", json!({"callerWritesPerS": 0})).await;
    node.ok("root", "CreateKey", key_in("main")).await;
}

#[tokio::test]
async fn denied_calls_count_against_their_caller() {
    let node = limited(json!({"callerWritesPerS": 1})).await;
    node.bind("ann", &[on_instance(Role::Admin, MAIN)]);
    assert_eq!(admitted(&node, "stranger", "CreateKey", key_in("main")).await, BURST);
    // The exemption is for cluster-wide roles only.
    assert_eq!(admitted(&node, "ann", "SetRateLimits", json!({})).await, BURST);
}
