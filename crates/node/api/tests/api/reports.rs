//! ListReport, and the last uses behind it.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_api::maintenance::report_uses;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::NodeId;
use twinkeep_core::last_use::Unreported;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, ClusterRecord, ClusterVersion, NodeRecord, Record as _};
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::{KeySpec, KeyUsage};
use twinkeep_state::command::Command;

use crate::node::{Json, MAIN, OTHER, ROLES, on_instance, on_key};

/// May do everything, also after days have passed.
const OWNER: &str = "owner#year";

/// Returns some columns of all rows, from pages of one entry.
pub(crate) async fn report(
    node: &Json,
    caller: &str,
    mut request: Value,
    columns: &str,
) -> Vec<String> {
    let mut all = Vec::new();
    request["pageSize"] = 1.into();
    loop {
        let page = node.ok(caller, "ListReport", request.clone()).await;
        let names = page["columns"].as_array().unwrap();
        for row in page["rows"].as_array().into_iter().flatten() {
            assert_eq!(row["cells"].as_array().unwrap().len(), names.len());
            let cell = |name: &str| {
                row["cells"][names.iter().position(|one| one == name).unwrap()].as_str().unwrap()
            };
            all.push(Vec::from_iter(columns.split(' ').map(cell)).join("|"));
        }
        match page["nextPageToken"].as_str().unwrap_or_default() {
            "" => return all,
            token => request["pageToken"] = token.into(),
        }
        request["collection"] = page.get("collection").cloned().unwrap_or(json!(0));
    }
}

async fn start() -> Json {
    let node = Json::start().await;
    node.bind("owner", &ROLES.map(|role| Grant { role, scope: Scope::Cluster }));
    node.template("owner", "", "secret-admin", &[]).await;
    node
}

/// Advances both clocks in one step.
fn step_days(node: &Json, days: u64) {
    node.clock.advance(Duration::from_secs(days * 86_400));
    node.control.apply(None, Command::Clock { unix_ms: node.clock.unix_ms() });
}

fn pass_days(node: &Json, days: u64) {
    (0..days).for_each(|_| step_days(node, 1));
}

/// Does what the node's job does every few seconds.
async fn run_job(node: &Json) {
    report_uses(node.operations.ports(), node.operations.caches()).await.unwrap();
    node.operations.caches().usage.rearm();
}

async fn unused(node: &Json, kind: &str, days: u64, columns: &str) -> Vec<String> {
    let request = json!({"kind": format!("REPORT_KIND_{kind}"), "unusedForS": days * 86_400});
    report(node, OWNER, request, columns).await
}

async fn warning(node: &Json) -> String {
    node.ok(OWNER, "ListReport", json!({})).await["warnings"].to_string()
}

#[tokio::test]
async fn only_the_versions_that_nobody_used_are_unused() {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let encrypt = json!({"keyId": key, "plaintext": "eA=="});
    let first = node.ok(OWNER, "Encrypt", encrypt.clone()).await["ciphertext"].clone();
    node.ok(OWNER, "RotateKey", json!({"keyId": key})).await;
    node.ok(OWNER, "Encrypt", encrypt).await;
    node.ok(OWNER, "RotateKey", json!({"keyId": key})).await;
    run_job(&node).await;
    assert_eq!(
        unused(&node, "VERSIONS", 0, "version usage").await,
        ["1|used", "2|used", "3|unused"]
    );
    assert_eq!(unused(&node, "VERSIONS", 30, "version").await, [""; 0], "they are too new");

    pass_days(&node, 31);
    assert_eq!(unused(&node, "KEYS", 30, "key usage").await, [format!("{key}|unused")]);
    // No job runs between the use and the report.
    let before = node.control.applied();
    node.ok(OWNER, "Decrypt", json!({"ciphertext": first})).await;
    assert_eq!(node.control.applied(), before, "a use writes nothing");
    assert_eq!(unused(&node, "VERSIONS", 30, "version usage").await, ["2|unused", "3|unused"]);
    assert_eq!(unused(&node, "KEYS", 30, "key").await, [""; 0]);

    node.operations.caches().usage.rearm();
    node.ok(OWNER, "Decrypt", json!({"ciphertext": first})).await;
    let before = node.control.applied();
    run_job(&node).await;
    assert_eq!(node.control.applied(), before, "the recorded time is recent");
}

#[tokio::test]
async fn secrets_and_secret_ids_have_a_last_use_that_goes_with_them() {
    let node = start().await;
    let secret = |name: &str| json!({"instanceId": "main", "name": name});
    for name in ["-idle", "read"] {
        let new = json!({"instanceId": "main", "name": name, "value": "eA=="});
        node.ok(OWNER, "CreateSecret", new).await;
    }
    let name = json!({"instanceId": "main", "mount": "approle", "name": "web"});
    let role = json!({"name": name, "caller": "web", "ttlS": 100, "appRole": {"roleId": "id"}});
    node.ok(OWNER, "PutLoginRole", json!({"role": role})).await;
    for id in ["first-0123456789", "second-0123456789"] {
        node.ok(OWNER, "CreateSecretId", json!({"role": name, "secretId": id})).await;
    }
    pass_days(&node, 3);
    node.ok(OWNER, "GetSecretValue", secret("read")).await;
    node.ok(OWNER, "DescribeSecret", secret("-idle")).await;
    node.ok("", "Login", json!({"roleId": "id", "secretId": "first-0123456789"})).await;
    assert_eq!(unused(&node, "SECRETS", 2, "secret usage").await, ["-idle|unused"]);
    let mut ids = unused(&node, "SECRET_IDS", 0, "role usage").await;
    ids.sort();
    assert_eq!(ids, ["approle/web|unused", "approle/web|used"]);

    let rows = |prefix: &str| {
        let table = twinkeep_core::state::Table::Cluster;
        node.control.view().scan(table, prefix.as_bytes(), &[], 10).unwrap().len()
    };
    assert_eq!(rows("last-use/secret/") + rows("last-use/login-secret/"), 2);
    // A use that is reported after the deletion leaves no row either.
    pass_days(&node, 1);
    node.ok("", "Login", json!({"roleId": "id", "secretId": "second-0123456789"})).await;
    node.ok(OWNER, "DeleteLoginRole", json!({"role": name})).await;
    let delete = json!({"instanceId": "main", "name": "read", "force": true});
    node.ok(OWNER, "DeleteSecret", delete).await;
    run_job(&node).await;
    assert_eq!(rows("last-use/secret/") + rows("last-use/login-secret/"), 0);
}

#[tokio::test(start_paused = true)]
async fn use_that_may_be_missing_makes_a_key_unknown_until_the_period_has_passed_it() {
    let node = start().await;
    node.key(KeySpec::Aes256).await;
    let usage = async || unused(&node, "KEYS", 7, "usage").await.concat();
    let uses = &node.operations.caches().usage;
    let expect_gap = async |cause: &str| {
        assert_eq!(usage().await, "unknown", "{cause}");
        assert!(warning(&node).await.contains(cause), "{cause}: {}", warning(&node).await);
        pass_days(&node, 6);
        assert_eq!(usage().await, "unknown", "{cause}");
        pass_days(&node, 3);
        assert_eq!(usage().await, "unused", "{cause}");
    };
    pass_days(&node, 8);
    uses.resume(Unreported { run: 1, ..Default::default() });
    assert_eq!(usage().await, "unused");
    uses.resume(Unreported { run: 2, ..Default::default() });
    assert_eq!(usage().await, "unused", "an orderly restart loses nothing");

    uses.resume(Unreported { run: 3, has_lost: true, used: Vec::new() });
    expect_gap("crashed").await;
    // An old copy of the disk, which knows nothing of the last runs.
    uses.resume(Unreported { run: 2, ..Default::default() });
    expect_gap("crashed").await;

    let first = NodeRecord::load(&*node.control.view(), &NodeId::FIRST).unwrap().unwrap();
    let second = NodeRecord { id: NodeId::new(2).unwrap(), ..first };
    node.control.write(|state| second.store(state));
    assert_eq!(usage().await, "unknown");
    assert!(warning(&node).await.contains("node 2 did not report"));
    let removed_ms = Some(node.clock.unix_ms());
    let removed = NodeRecord { standing: Standing::Removed, removed_ms, ..second };
    node.control.write(|state| removed.store(state));
    expect_gap("node 2 was removed").await;

    node.control.begin_incarnation();
    expect_gap("restored").await;

    step_days(&node, 8);
    expect_gap("jumped").await;

    let set_version = |number| {
        let cluster = ClusterRecord::load(&*node.control.view(), &()).unwrap().unwrap();
        let version = ClusterVersion(number);
        node.control.write(|state| ClusterRecord { version, ..cluster }.store(state));
        // An entry makes the caches read the record again.
        step_days(&node, 0);
    };
    set_version(26);
    run_job(&node).await;
    assert!(warning(&node).await.contains("raise-version"));
    set_version(27);
    expect_gap("before cluster version 27").await;
}

#[tokio::test]
async fn clock_jump_of_the_reporting_node_alone_makes_no_key_unused() {
    let node = start().await;
    node.key(KeySpec::Aes256).await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    pass_days(&node, 8);
    node.ok(OWNER, "Encrypt", json!({"keyId": key})).await;
    run_job(&node).await;
    let idle = unused(&node, "KEYS", 7, "key usage").await;
    assert_eq!(idle.len(), 1, "{idle:?}");
    node.clock.advance(Duration::from_secs(10 * 86_400));
    assert_eq!(unused(&node, "KEYS", 7, "key usage").await, idle);
}

#[tokio::test]
async fn rotation_that_does_not_happen_is_overdue() {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let rotation = async || unused(&node, "KEYS", 0, "rotation rotation_days").await.concat();
    assert_eq!(rotation().await, "off|");
    node.ok(OWNER, "UpdateRotationPolicy", json!({"keyId": key, "periodDays": 7})).await;
    assert_eq!(rotation().await, "on|7");
    pass_days(&node, 8);
    assert_eq!(rotation().await, "overdue|7");
}

#[tokio::test]
async fn auditor_of_a_key_or_an_instance_gets_that_part() {
    let node = start().await;
    let (own, next) = (node.key(KeySpec::Aes256).await, node.key(KeySpec::Aes256).await);
    let foreign = node.key_in(OTHER, KeySpec::Aes256, KeyUsage::default()).await;
    let [own, next, foreign] = [own, next, foreign].map(|key| key.key_id);
    node.bind("of-key", &[on_key(Role::Auditor, &own)]);
    node.bind("of-main", &[on_instance(Role::Admin, MAIN)]);
    node.bind("app", &[on_key(Role::KeyUser, &own), on_instance(Role::KeyUser, OTHER)]);
    let allow = |name: &str| json!([{"Effect": "Allow", "Principal": name, "Action": "Decrypt"}]);
    node.policy(json!({"keyId": own}), allow("guest")).await;
    node.policy(json!({"keyId": next}), allow("neighbor")).await;
    node.template("reader", "main", "secret-reader", &[]).await;

    let sorted = |mut all: Vec<String>| {
        all.sort();
        all
    };
    for kind in ["REPORT_KIND_KEYS", "REPORT_KIND_VERSIONS"] {
        let keys = async |caller: &str| report(&node, caller, json!({"kind": kind}), "key").await;
        assert_eq!(keys("of-key").await, [own.as_str()]);
        assert_eq!(keys("of-main").await, sorted(vec![own.clone(), next.clone()]));
        assert_eq!(keys(OWNER).await.len(), 3);
    }
    assert_eq!(report(&node, OWNER, json!({"instanceId": "other"}), "key").await, [foreign]);
    let of = |key: &str| json!({"kind": "REPORT_KIND_VERSIONS", "keyId": key});
    assert_eq!(report(&node, OWNER, of(&own), "key").await, [own.as_str()]);
    assert_eq!(report(&node, "of-key", of(&next), "key").await, [""; 0]);
    for instance in ["other", "nowhere"] {
        let request = json!({"instanceId": instance});
        node.fails("of-main", "ListReport", request, "INVALID_FIELD", "no such instance").await;
    }

    let request = json!({"kind": "REPORT_KIND_ACCESS"});
    let access = async |caller: &str| {
        sorted(report(&node, caller, request.clone(), "instance caller through").await)
    };
    assert_eq!(
        access("of-key").await,
        ["main|app|role", "main|guest|key policy", "main|of-key|role"]
    );
    let of_main = access("of-main").await;
    assert!(of_main.iter().all(|row| row.starts_with("main|")), "{of_main:?}");
    for row in ["main|neighbor|key policy", "main|reader|policy"] {
        assert!(of_main.iter().any(|one| one == row), "{row}: {of_main:?}");
    }
    let all = access(OWNER).await;
    for row in ["*|owner|role", "*|owner|policy", "other|app|role"] {
        assert!(all.iter().any(|one| one == row), "{row}: {all:?}");
    }
    let page = node.ok("of-main", "ListReport", request.clone()).await;
    assert!(page["warnings"].to_string().contains("cluster-wide"), "{page}");
    assert_eq!(node.reason("app", "ListReport", request).await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn page_may_end_on_a_hidden_group_with_the_longest_name() {
    let node = start().await;
    node.bind("of-main", &[on_instance(Role::Admin, MAIN)]);
    node.bind("foreign", &[on_instance(Role::KeyUser, OTHER)]);
    node.control.write(|state| {
        let foreign = Binding::load(state, &"foreign".parse().unwrap()).unwrap().unwrap();
        let issuer = "i".repeat(64).parse().unwrap();
        for number in 0..2 * PAGE_ROWS_MAX {
            let caller = CallerName::of_group(&issuer, &format!("{number:0192}")).unwrap();
            Binding { caller, ..foreign.clone() }.store(state);
        }
    });
    let callers = report(&node, "of-main", json!({"kind": "REPORT_KIND_ACCESS"}), "caller").await;
    assert!(callers.contains(&"of-main".to_owned()), "{callers:?}");
    assert!(!callers.iter().any(|caller| caller.starts_with("group:")), "{callers:?}");
}
