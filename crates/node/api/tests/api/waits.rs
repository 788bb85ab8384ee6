//! Which writes run the revocation barrier, and what they report of a lagging node.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::{InstanceId, NodeId};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::policy::{PolicyChange, PolicyLocation, Target};
use twinkeep_core::state::Table;
use twinkeep_pipeline::parse::policy_document::{Kind, parse};
use twinkeep_pipeline::ports::{ControlPlane as _, Laggard};
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::node::{Json, MAIN, START_MS, base64, caller, on_instance};

/// Starts a node in a cluster with a lagging node. `app` may write the secret `db`.
async fn start() -> Json {
    let node = Json::start().await;
    node.bind("app", &[on_instance(Role::KeyAdmin, MAIN), on_instance(Role::KeyUser, MAIN)]);
    node.template("app", "main", "secret-admin", &[]).await;
    node.ok("app", "CreateSecret", secret("db", json!({"value": "eA==", "versionId": "v1"}))).await;
    // It was lost two days ago, so no revocation waits for it.
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, -2 * 86_400_000)]);
    node
}

fn secret(name: &str, mut fields: Value) -> Value {
    fields["name"] = json!(name);
    fields["instanceId"] = json!("main");
    fields
}

async fn create_key(node: &Json, instance: &str, when_stale: Value) -> Value {
    let spec = KeySpec::Aes256 as i32;
    let request = json!({"instanceId": instance, "spec": spec, "whenStale": when_stale});
    node.ok("key-admin", "CreateKey", request).await["key"]["keyId"].clone()
}

/// Makes a call, and returns how many barriers it ran. Without one, it must name the lagging node.
async fn barriers(node: &Json, who: &str, rpc: &str, body: Value) -> u64 {
    let before = node.control.barriers.load(Ordering::Relaxed);
    let response = node.ok(who, rpc, body).await;
    let barriers = node.control.barriers.load(Ordering::Relaxed) - before;
    assert_eq!(response["pendingNodeIds"] == json!(["1"]), barriers == 0, "{rpc}");
    assert_eq!(response["effectiveEverywhere"] == true, barriers > 0, "{rpc}");
    assert!(response["pendingIn"][0].is_null(), "{rpc}");
    barriers
}

async fn tag_barriers(node: &Json, key: &Value) -> u64 {
    let tags = json!([{"key": "env", "value": "prod"}]);
    barriers(node, "key-admin", "TagKey", json!({"keyId": key, "tags": tags})).await
}

/// Returns the barriers of each kind of tag and alias change in the instance `main`.
async fn label_barriers(node: &Json) -> Vec<u64> {
    let (key, other) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    let (alias, tags) = ("main/alias/prod", json!([{"key": "env", "value": "prod"}]));
    let mut counts = Vec::new();
    for (rpc, body) in [
        ("TagKey", json!({"keyId": key, "tags": tags})),
        ("UntagKey", json!({"keyId": key, "tagKeys": ["env"]})),
        ("CreateAlias", json!({"alias": alias, "keyId": key})),
        ("UpdateAlias", json!({"alias": alias, "keyId": other})),
        ("DeleteAlias", json!({"alias": alias})),
        ("UpdateSecret", secret("db", json!({"tags": tags}))),
        ("UpdateSecret", secret("db", json!({"removeTagKeys": ["env"]}))),
    ] {
        counts.push(barriers(node, "app", rpc, body).await);
    }
    counts
}

fn deny_by_tag() -> Value {
    json!([
        {
            "Effect": "Deny",
            "Action": "Decrypt",
            "Resource": "*",
            "Condition": {"StringEquals": {"kms:tag/env": "prod"}},
        },
    ])
}

fn of_eve(instance: &str) -> Value {
    json!({"caller": "eve", "name": "p", "instanceId": instance})
}

#[tokio::test]
async fn writes_that_revoke_nothing_run_no_barrier() {
    let node = start().await;
    assert_eq!(label_barriers(&node).await, [0; 7]);
    for (who, rpc, body) in [
        ("app", "PutSecretValue", secret("db", json!({"value": "eQ=="}))),
        (
            "app",
            "UpdateSecretVersionStage",
            secret("db", json!({"stage": "old", "versionId": "v1"})),
        ),
        ("app", "UpdateSecret", secret("db", json!({"description": "text"}))),
        ("app", "ReEncryptSecret", secret("db", json!({}))),
        ("admin", "CreateToken", json!({"caller": "app"})),
        ("admin", "CreateAccessKey", json!({"caller": "app"})),
        ("admin", "SetXksProxy", json!({"instanceId": "main", "enabled": true})),
    ] {
        assert_eq!(barriers(&node, who, rpc, body).await, 0, "{rpc}");
    }
    for (verb, expected) in [("Delete", 1), ("Undelete", 0), ("Destroy", 1)] {
        let (rpc, body) = (format!("{verb}SecretVersions"), secret("db", json!({"numbers": [1]})));
        assert_eq!(barriers(&node, "app", &rpc, body).await, expected, "{rpc}");
    }
    assert_eq!(barriers(&node, "app", "DeleteSecret", secret("db", json!({}))).await, 1);
    assert_eq!(barriers(&node, "app", "RestoreSecret", secret("db", json!({}))).await, 0);
}

#[tokio::test]
async fn new_policy_runs_the_barrier_if_it_denies_and_a_replacement_always() {
    let node = start().await;
    let allow = json!({"target": of_eve("main"), "template": "encrypt-only"});
    let rule = json!({"networkRule": {"name": "lan", "sourceCidrs": ["10.1.0.0/16"]}});
    let point = json!({"accessPoint": {"name": "shop"}});
    for (rpc, body) in [("PutPolicy", allow), ("PutNetworkRule", rule), ("PutAccessPoint", point)] {
        assert_eq!(barriers(&node, "admin", rpc, body.clone()).await, 0, "{rpc}");
        assert_eq!(barriers(&node, "admin", rpc, body).await, 1, "{rpc}");
    }
    let document = json!({"Statement": deny_by_tag()}).to_string();
    let deny = json!({"target": of_eve("other"), "document": document});
    assert_eq!(barriers(&node, "admin", "PutPolicy", deny).await, 1);
}

#[tokio::test]
async fn tag_or_alias_change_runs_the_barrier_while_a_policy_in_scope_uses_either() {
    let by_alias = json!([{"Effect": "Allow", "Action": "Decrypt", "Resource": "alias/prod"}]);
    for (scope, statements, expected) in [
        ("main", deny_by_tag(), 1),
        ("main", by_alias, 1),
        ("", deny_by_tag(), 1),
        ("other", deny_by_tag(), 0),
    ] {
        let node = start().await;
        node.policy(of_eve(scope), statements).await;
        assert_eq!(label_barriers(&node).await, [expected; 7], "a policy in `{scope}`");
        let put = secret("db", json!({"value": "eQ=="}));
        assert_eq!(barriers(&node, "app", "PutSecretValue", put).await, 0);
    }
}

#[tokio::test]
async fn policy_that_is_committed_just_before_a_tag_change_counts() {
    let node = start().await;
    let key = create_key(&node, "main", json!({"graceS": 60})).await;
    node.control.before_next(|control| {
        let document = json!({"Statement": deny_by_tag()}).to_string();
        let policy = Some(parse(&document, Kind::Caller(MAIN)).unwrap());
        let target = Target::Caller(caller("eve"), "p".parse().unwrap());
        let place = PolicyLocation { scope: MAIN, target };
        let change = PolicyChange { place, policy, expected: None, origin: None };
        assert!(matches!(control.apply(Some("admin"), change.into()).outcome, Outcome::Applied(_)));
    });
    assert_eq!(tag_barriers(&node, &key).await, 1);
}

#[tokio::test]
async fn deleted_policy_counts_while_a_lagging_node_may_hold_a_lease() {
    let node = start().await;
    let key = create_key(&node, "main", json!({"graceS": 60})).await;
    let rows = |scope: InstanceId| {
        let prefix = [b"label-policy/".as_slice(), scope.as_bytes()].concat();
        let rows = node.control.view().scan(Table::Cluster, &prefix, &[], 9).unwrap();
        rows.into_iter()
            .map(|(row, value)| (row[prefix.len()..].to_vec(), value))
            .collect::<Vec<_>>()
    };
    node.policy(of_eve("main"), deny_by_tag()).await;
    assert_eq!(rows(MAIN), [(b"caller/eve/p".to_vec(), Vec::new())]);
    assert_eq!(
        barriers(&node, "admin", "DeletePolicy", json!({"target": of_eve("main")})).await,
        1
    );
    assert_eq!(rows(MAIN), [(Vec::new(), START_MS.to_be_bytes().to_vec())]);

    assert_eq!(tag_barriers(&node, &key).await, 1);
    node.control.apply(None, Command::Clock { unix_ms: START_MS + 120_000 });
    assert_eq!(tag_barriers(&node, &key).await, 0);
}

#[tokio::test]
async fn migration_finds_the_existing_policies() {
    let node = start().await;
    let in_main = create_key(&node, "main", json!({"graceS": 60})).await;
    let in_other = create_key(&node, "other", json!({"graceS": 60})).await;
    node.control.store_as_version(15);
    node.policy(of_eve("main"), deny_by_tag()).await;
    node.control.migrate();
    assert_eq!(tag_barriers(&node, &in_main).await, 1);
    assert_eq!(tag_barriers(&node, &in_other).await, 0);
}

#[tokio::test]
async fn write_to_a_secret_under_a_fail_closed_key_runs_the_barrier() {
    let node = start().await;
    let key = create_key(&node, "main", json!({"failClosed": {}})).await;
    node.ok("app", "CreateSecret", secret("strict", json!({"value": "eA==", "keyId": key}))).await;
    let put = secret("strict", json!({"value": "eQ=="}));
    assert_eq!(barriers(&node, "app", "PutSecretValue", put).await, 1);
    assert_eq!(barriers(&node, "app", "DeleteSecret", secret("strict", json!({}))).await, 1);
}

/// The first attempt may have timed out before its barrier.
#[tokio::test]
async fn repeated_alias_change_runs_the_barrier_again() {
    let node = start().await;
    node.policy(of_eve("main"), deny_by_tag()).await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let body =
        json!({"alias": "main/alias/prod", "keyId": key, "idempotencyToken": base64([1; 16])});
    for _ in 0..2 {
        assert_eq!(barriers(&node, "app", "CreateAlias", body.clone()).await, 1);
    }
}
