//! Which writes run the revocation barrier, and what they report of a lagging node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::{InstanceId, NodeId};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::policy::{PolicyChange, PolicyLocation, Target};
use twinkeep_core::state::Table;
use twinkeep_pipeline::parse::policy_document::{Kind, parse};
use twinkeep_pipeline::ports::{ControlPlane as _, Freshness, Laggard};
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::front_ends::Site;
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

/// The node was cut off a minute ago, so only a long period is still running there.
fn outlast_default_period(node: &Json) {
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, -55_000)]);
}

#[tokio::test(start_paused = true)]
async fn put_under_a_fail_closed_key_waits_for_no_other_key() {
    let node = start().await;
    let key = create_key(&node, "main", json!({"failClosed": {}})).await;
    node.ok("app", "CreateSecret", secret("strict", json!({"value": "eA==", "keyId": key}))).await;
    create_key(&node, "main", json!({"graceS": 86_400})).await;
    outlast_default_period(&node);
    let put = secret("strict", json!({"value": "eQ=="}));
    assert_eq!(barriers(&node, "app", "PutSecretValue", put).await, 1);
    let change_key = secret("db", json!({"keyId": key}));
    assert_eq!(node.reason("app", "UpdateSecret", change_key).await, "NOT_IN_FORCE");
}

#[tokio::test(start_paused = true)]
async fn removal_that_finds_nothing_waits_only_for_its_key_or_instance() {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let schedule = json!({"keyId": key, "pendingWindowDays": 7});
    node.ok("app", "ScheduleKeyDeletion", schedule.clone()).await;
    create_key(&node, "other", json!({"graceS": 86_400})).await;
    outlast_default_period(&node);
    for missing in [secret("none", json!({})), json!({"name": "none"})] {
        assert_eq!(node.reason("app", "DeleteSecret", missing).await, "NOT_FOUND");
    }
    create_key(&node, "main", json!({"graceS": 86_400})).await;
    assert_eq!(node.reason("app", "DeleteSecret", secret("none", json!({}))).await, "NOT_IN_FORCE");
    assert_eq!(node.reason("app", "ScheduleKeyDeletion", schedule).await, "KEY_PENDING_DELETION");
}

#[tokio::test(start_paused = true)]
async fn stale_node_describes_only_instances_in_which_a_period_is_running() {
    let node = start().await;
    let in_main = node.key(KeySpec::Aes256).await.key_id;
    let in_other = create_key(&node, "other", json!({"graceS": 86_400})).await;
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(30)) });
    node.ok("key-admin", "DescribeKey", json!({"keyId": in_other})).await;
    for (who, rpc, body) in [
        ("app", "DescribeKey", json!({"keyId": in_main})),
        ("app", "DescribeSecret", secret("db", json!({}))),
        ("app", "ListSecrets", json!({})),
        ("app", "ListKeys", json!({})),
    ] {
        assert_eq!(node.reason(who, rpc, body).await, "STALE_STATE", "{who} {rpc}");
    }
}

/// Starts an Alibaba client that owns `main`, in which tags decide access.
async fn alibaba() -> Site {
    let site = Site::start("ann").await;
    site.node.bind("ann", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    site.node.template("ann", "main", "secret-admin", &[]).await;
    site.node.policy(of_eve("main"), deny_by_tag()).await;
    site
}

#[tokio::test(start_paused = true)]
async fn alibaba_repeats_that_find_nothing_to_remove_wait_too() {
    let site = alibaba().await;
    let (node, main) = (&site.node, MAIN.to_string());
    node.ok("admin", "GrantRoles", json!({"caller": "ann", "grants": [{"role": "ROLE_ADMIN"}]}))
        .await;
    let enable = json!({"instanceId": "main", "vpc": "vpc-1", "vswitches": ["vsw-a"]});
    node.ok("admin", "EnableInstance", enable).await;
    node.ok("admin", "CreateVpc", json!({"vpc": "lab", "cidrs": ["172.31.0.0/16"]})).await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    tag_barriers(node, &json!(key)).await;
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, 0)]);
    node.ok("admin", "UpdateInstance", json!({"instanceId": "main", "associateVpcs": ["lab"]}))
        .await;
    let unbind = [("KmsInstanceId", main.as_str()), ("BindVpcs", "[]")];
    let untag = [("ResourceType", "key"), ("ResourceId.1", key.as_str()), ("All", "true")];
    for expected in [json!("NOT_IN_FORCE"), json!("NOT_IN_FORCE"), Value::Null] {
        if expected.is_null() {
            outlast_default_period(node);
        }
        for (action, params) in
            [("UpdateKmsInstanceBindVpc", &unbind[..]), ("UntagResources", &untag[..])]
        {
            let response = site.openapi(action, params).await;
            assert_eq!(response["Reason"], expected, "{action}: {response}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn alibaba_creation_that_is_not_in_force_stays_and_is_named() {
    let site = alibaba().await;
    let (node, main) = (&site.node, MAIN.to_string());
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, 0)]);
    let deny = |action: &str| {
        let statement =
            json!({"Effect": "Deny", "Principal": "*", "Action": action, "Resource": "*"});
        json!({"Statement": [statement]}).to_string()
    };
    let create = async |action: &str, params: &[(&str, &str)]| {
        let params = [params, &[("DKMSInstanceId", main.as_str())]].concat();
        let response = site.openapi(action, &params).await;
        assert_eq!(response["Reason"], "NOT_IN_FORCE", "{response}");
        assert_eq!(response["HttpStatus"], 409, "{response}");
        response["Message"].as_str().unwrap().split(' ').nth(2).unwrap().to_owned()
    };
    let tags = ("Tags", r#"[{"TagKey":"env","TagValue":"prod"}]"#);
    let key = create("CreateKey", &[tags, ("Policy", &deny("kms:Decrypt"))]).await;
    let described = node.ok("ann", "DescribeKey", json!({"keyId": key})).await;
    assert_eq!(described["key"]["state"], "KEY_STATE_ENABLED");
    let policy = node.ok("ann", "ListPolicies", json!({"filter": {"keyId": key}})).await;
    assert!(policy.to_string().contains("Deny"), "{policy}");

    let policy = deny("kms:GetSecretValue");
    let params =
        [("SecretName", "db"), ("VersionId", "v1"), ("SecretData", "x"), ("Policy", &policy)];
    assert_eq!(create("CreateSecret", &params).await, "db");
    node.ok("ann", "DescribeSecret", secret("db", json!({}))).await;
}
