//! The leader's steps, with faults.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{Mode, Record as _, ReplicationRecord};
use twinkeep_core::secret::{
    Phase, Previous, RotationChange, RotationEdit, RotationStep, Secret, SecretChange, SecretEdit,
};
use twinkeep_pipeline::ports::Laggard;
use twinkeep_state::apply::pause_rotations;

use super::{
    FIRST_PASSWORD, PUT, UPDATE, advance, connection, db, logs_in, new_secret, read, rotate,
    rotation, start_rotating, stored, take_log, until,
};
use crate::node::databases::Fault;
use crate::node::{Json, MAIN, MemoryControl, START_MS, base64};

/// Asserts that the leader changes nothing in the database during several of its passes.
async fn assert_no_change(node: &Json) {
    tokio::time::sleep(Duration::from_millis(350)).await;
    let log = take_log(node);
    assert!(
        !log.iter().any(|line| line.starts_with("set") || line.starts_with("create")),
        "{log:?}"
    );
}

async fn status(node: &Json, field: &str) -> String {
    node.ok("app", "DescribeSecret", db(json!({}))).await["secret"]["rotation"][field].to_string()
}

async fn problems(node: &Json, caller: &str) -> Value {
    node.ok(caller, "Diagnose", json!({})).await["rotationProblems"].take()
}

async fn assert_rotation_fails(node: &Json, words: &str) {
    node.fails("app", "RotateSecret", db(json!({})), "ROTATION_FAILED", words).await;
}

fn set_zone_down(control: &MemoryControl, is_down: bool) {
    let mode =
        if is_down { Mode::Degraded { zone: "zone-b".parse().unwrap() } } else { Mode::Sync };
    let record = ReplicationRecord { mode, since_ms: 0, revision: Revision::FIRST, index: 1 };
    control.write(|state| record.store(state));
}

/// Runs a change before the first proposal that finds the rotation in a phase.
fn in_phase(control: &MemoryControl, phase: Phase, change: fn(&MemoryControl)) {
    control.before_next(move |control| match stored(control).rotation.unwrap().phase == phase {
        true => change(control),
        false => in_phase(control, phase, change),
    });
}

/// Takes a step as another leader would, and checks that a replay of the step is refused.
fn step_of_other_leader(control: &MemoryControl) {
    let secret = stored(control);
    let (expected, step) = (
        secret.rotation.unwrap().index,
        RotationStep::Fail { message: "locked".into(), is_undone: false },
    );
    let change = RotationChange::Step { instance: MAIN, name: secret.name, expected, step };
    assert!(matches!(control.apply(None, change.clone().into()).outcome, Outcome::Applied(_)));
    assert!(matches!(control.apply(None, change.into()).outcome, Outcome::Refused(_)));
}

fn restore(node: &Json) {
    node.control.write(|state| pause_rotations(state, START_MS).unwrap());
    advance(node, 0);
    take_log(node);
}

#[tokio::test(start_paused = true)]
async fn two_accounts_alternate_and_the_audit_log_has_no_password() {
    let node = start_rotating(json!({"twoAccounts": true})).await;
    for account in ["app_clone", "app", "app_clone"] {
        assert_eq!(rotate(&node, json!({})).await["completed"], true);
        let value = read(&node, "ACSCurrent").await;
        assert!(value["username"] == account && value["port"] == 5432);
        assert!(logs_in(&node, "ACSCurrent").await && logs_in(&node, "ACSPrevious").await);
        let log = format!("{:?}", node.recorded());
        assert!(
            !log.contains(FIRST_PASSWORD) && !log.contains(value["password"].as_str().unwrap())
        );
    }
    let mut records = node.recorded();
    records.retain(|call| call.operation.as_str() == "SecretRotation" && call.instance == MAIN);
    let outcomes: Vec<_> = records.iter().map(|call| call.outcome.as_str()).collect();
    assert_eq!(outcomes, ["ATTEMPTED", "OK"].repeat(3));
}

#[tokio::test(start_paused = true)]
async fn repeated_token_or_version_id_rotates_once() {
    let node = start_rotating(json!({})).await;
    for (request, version) in
        [(json!({"idempotencyToken": base64([1; 16])}), "v2"), (json!({"versionId": "x"}), "x")]
    {
        for _ in 0..2 {
            assert_eq!(rotate(&node, request.clone()).await["versionId"], version);
        }
    }
    assert_eq!((rotation(&node).completed, rotation(&node).request), (2, None));
}

#[tokio::test(start_paused = true)]
async fn interval_rotates_unless_the_secret_is_being_deleted() {
    let node = start_rotating(json!({"intervalSeconds": 60})).await;
    advance(&node, 59);
    assert_no_change(&node).await;
    node.ok("app", "DeleteSecret", db(json!({}))).await;
    advance(&node, 1);
    assert_no_change(&node).await;
    node.ok("app", "RestoreSecret", db(json!({}))).await;
    until(&node, |rotation| rotation.completed == 1).await;
    assert_eq!(rotation(&node).next_rotation_ms(), Some(START_MS + 120_000));
}

#[tokio::test(start_paused = true)]
async fn rotation_completes_once_after_a_fault_in_any_database_operation() {
    let run = async |(admin, two_accounts, operations): (&str, bool, usize), fault| {
        let node = start_rotating(json!({"twoAccounts": two_accounts})).await;
        node.ok("admin", PUT, connection(json!({"adminSecret": admin}))).await;
        for at in 0..operations {
            // Only a rotation to the clone has all operations.
            if two_accounts && at > 0 {
                rotate(&node, json!({})).await;
            }
            let before = rotation(&node).completed;
            take_log(&node);
            node.database.0.lock().fault = Some((at, fault));
            assert_rotation_fails(&node, "the connection broke").await;
            // With one account, the outcome of this operation is unknown until the retry.
            let is_replaced = !two_accounts
                && fault == Fault::ResponseLost
                && node.database.0.lock().log[at] == "set app";
            assert!(
                logs_in(&node, if is_replaced { "ACSPending" } else { "ACSCurrent" }).await,
                "{at} {fault:?}"
            );
            advance(&node, 1);
            until(&node, |rotation| rotation.phase == Phase::Idle).await;
            assert!(logs_in(&node, "ACSCurrent").await);
            assert_eq!(
                (rotation(&node).completed, stored(&node.control).versions_added),
                (before + 1, before + 2)
            );
        }
    };
    let setups = [("", false, 5), ("root", false, 5), ("root", true, 6)];
    join_all(setups.into_iter().flat_map(|setup| {
        [Fault::RequestLost, Fault::ResponseLost].map(|fault| Box::pin(run(setup, fault)))
    }))
    .await;
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_sets_no_password_after_another_leaders_step() {
    let node = start_rotating(json!({})).await;
    in_phase(&node.control, Phase::Stored, step_of_other_leader);
    assert_rotation_fails(&node, "locked").await;
    assert_no_change(&node).await;

    // The password is set, but the step that says so is refused. The next attempt finds it set.
    in_phase(&node.control, Phase::Setting, step_of_other_leader);
    assert_rotation_fails(&node, "locked").await;
    assert!(take_log(&node).contains(&"set app".to_owned()));
    assert_eq!(rotate(&node, json!({})).await["versionId"], "v2");
    assert_no_change(&node).await;
    assert!(logs_in(&node, "ACSCurrent").await);
}

#[tokio::test(start_paused = true)]
async fn lost_zone_pauses_a_rotation_unless_its_password_is_set() {
    let node = start_rotating(json!({})).await;
    in_phase(&node.control, Phase::Stored, |control| set_zone_down(control, true));
    assert_ne!(rotate(&node, json!({})).await["completed"], true);
    assert!(status(&node, "waitingReason").await.contains("zone-b"));
    assert_no_change(&node).await;

    in_phase(&node.control, Phase::Setting, |control| {
        step_of_other_leader(control);
        set_zone_down(control, true);
    });
    set_zone_down(&node.control, false);
    until(&node, |rotation| rotation.failure.is_some()).await;
    advance(&node, 1);
    until(&node, |rotation| rotation.completed == 1).await;
    assert!(logs_in(&node, "ACSCurrent").await);
}

#[tokio::test(start_paused = true)]
async fn password_is_not_set_before_a_late_zone_has_it() {
    let node = start_rotating(json!({})).await;
    let mut other = twinkeep_testkit::records::node_record(9);
    other.placement.zone = "zone-z".parse().unwrap();
    node.control.write(|state| other.store(state));
    node.control.is_zone_late.store(true, Ordering::Relaxed);
    take_log(&node);
    assert_ne!(rotate(&node, json!({})).await["completed"], true);
    assert!(!take_log(&node).contains(&"set app".to_owned()));
    node.control.is_zone_late.store(false, Ordering::Relaxed);
    until(&node, |rotation| rotation.completed == 1).await;
}

#[tokio::test(start_paused = true)]
async fn previous_account_outlasts_a_stale_node_and_the_minimum_interval() {
    let node = start_rotating(json!({"twoAccounts": true, "minIntervalSeconds": 100})).await;
    // The lease has expired, but the grace period has not.
    let hour = json!({"instanceId": "main", "whenStale": {"graceS": 3600}});
    node.ok("admin", "SetInstanceGracePeriod", hour).await;
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, -1000)]);
    let barriers = node.control.barriers.load(Ordering::Relaxed);
    rotate(&node, json!({})).await;
    take_log(&node);
    assert_ne!(rotate(&node, json!({})).await["completed"], true);
    advance(&node, 200);
    until(&node, |_| node.control.barriers.load(Ordering::Relaxed) > barriers).await;
    assert_no_change(&node).await;
    assert!(status(&node, "waitingReason").await.contains("may still serve"));

    node.control.set_laggards(Vec::new());
    until(&node, |rotation| rotation.previous != Previous::Served).await;
    advance(&node, 99);
    assert_no_change(&node).await;
    advance(&node, 1);
    until(&node, |rotation| rotation.completed == 2).await;
    assert_eq!(rotate(&node, json!({"force": true})).await["completed"], true);
}

#[tokio::test(start_paused = true)]
async fn password_changed_elsewhere_is_reported_with_backoff_and_reset_only_by_force() {
    let node = start_rotating(json!({})).await;
    node.database.set("app", "changed");
    assert_rotation_fails(&node, "the login with the current version").await;
    for (count, wait_s) in [(1, 1), (2, 2), (3, 4)] {
        until(&node, |rotation| rotation.failure.as_ref().unwrap().count == count).await;
        assert_eq!(
            rotation(&node).next_rotation_ms(),
            Some(rotation(&node).changed_ms + wait_s * 1000)
        );
        advance(&node, wait_s);
    }
    assert_no_change(&node).await;
    assert!(status(&node, "lastError").await.contains("current version"));
    assert_eq!(problems(&node, "admin").await[0]["secrets"], json!([format!("{MAIN}/db")]));
    let of_operator = problems(&node, "operator").await;
    assert!(of_operator[0]["kind"] == "failing" && !of_operator.to_string().contains("/db"));
    assert!(node.recorded().iter().any(|call| call.operation.as_str() == "SecretRotation"
        && call.outcome.as_str() == "FAILED_PRECONDITION"));

    until(&node, |rotation| rotation.failure.as_ref().unwrap().count == 4).await;
    rotate(&node, json!({"force": true})).await;
    assert!(logs_in(&node, "ACSCurrent").await);
    assert!(problems(&node, "admin").await[0].is_null());
}

#[tokio::test(start_paused = true)]
async fn restore_pauses_and_adopts_a_pending_password_that_logs_in() {
    let node = start_rotating(json!({"intervalSeconds": 60})).await;
    node.database.0.lock().locks.insert("app".to_owned());
    assert_rotation_fails(&node, "lock").await;
    node.database.0.lock().locks.clear();
    node.database.set("app", read(&node, "ACSPending").await["password"].as_str().unwrap());
    restore(&node);
    until(&node, |rotation| !rotation.needs_check).await;
    assert!(logs_in(&node, "ACSCurrent").await);
    node.ok("app", UPDATE, db(json!({"rotation": {"intervalSeconds": 60}}))).await;
    advance(&node, 60);
    assert_no_change(&node).await;
    assert_eq!(problems(&node, "admin").await[0]["kind"], "paused");
    node.ok("app", UPDATE, db(json!({}))).await;
    until(&node, |rotation| rotation.completed == 2).await;
}

#[tokio::test(start_paused = true)]
async fn hanging_database_delays_no_other() {
    let node = start_rotating(json!({})).await;
    let names: Vec<_> = (0..40).map(|number| format!("a{number}")).collect();
    let slow = json!({"name": "slow", "address": "slow.invalid:1", "accounts": names});
    node.ok("admin", PUT, connection(slow)).await;
    for name in &names {
        node.database.set(name, FIRST_PASSWORD);
        let policy = json!({"connection": "slow", "intervalSeconds": 60});
        node.ok("app", "CreateSecret", new_secret(name, name, policy)).await;
    }
    node.database.0.lock().hanging = Some("slow.invalid:1".to_owned());
    advance(&node, 60);
    for _ in 0..2 {
        assert_eq!(rotate(&node, json!({})).await["completed"], true);
    }
}

#[tokio::test(start_paused = true)]
async fn rotation_follows_the_key_the_settings_and_a_rotating_administrator() {
    let node = start_rotating(json!({})).await;
    let settings = json!({"maxVersions": 1, "casRequired": true, "deleteVersionsAfterSeconds": 60});
    node.ok("app", "UpdateSecret", db(json!({"settings": settings}))).await;
    node.ok("app", UPDATE, json!({"name": "root", "rotation": {"connection": "pg"}})).await;
    node.ok("app", "RotateSecret", json!({"name": "root"})).await;
    let key = stored(&node.control).key.to_string();
    node.control.move_key(&key, KeyEvent::Disable);
    assert_rotation_fails(&node, "enable it again").await;
    node.control.move_key(&key, KeyEvent::Enable);
    for _ in 0..3 {
        node.ok("key-admin", "RotateKey", json!({"keyId": key})).await;
        rotate(&node, json!({})).await;
        node.ok("app", "ReEncryptSecret", db(json!({}))).await;
        advance(&node, 61);
        assert!(logs_in(&node, "ACSCurrent").await);
    }
    assert_eq!(stored(&node.control).versions.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn first_rotation_resumes_before_the_second_account_exists() {
    let node = start_rotating(json!({"twoAccounts": true})).await;
    take_log(&node);
    node.database.0.lock().fault = Some((3, Fault::RequestLost));
    assert_rotation_fails(&node, "creating the second account").await;
    assert_eq!(rotate(&node, json!({})).await["versionId"], "v2");
}

#[tokio::test(start_paused = true)]
async fn rotation_cannot_be_removed_while_a_retry_sets_the_password() {
    let node = start_rotating(json!({})).await;
    take_log(&node);
    node.database.0.lock().fault = Some((0, Fault::RequestLost));
    assert_rotation_fails(&node, "broke").await;
    in_phase(&node.control, Phase::Setting, |control| {
        let Secret { instance, name, origin, revision, .. } = stored(control);
        let (expected, edit) = ((origin, revision), SecretEdit::Rotation(RotationEdit::Remove));
        let remove =
            SecretChange::Edit { instance, name, expected, precondition: Default::default(), edit };
        control.apply(Some("app"), remove.into());
    });
    advance(&node, 1);
    until(&node, |rotation| rotation.completed == 1).await;
    assert!(logs_in(&node, "ACSCurrent").await);
}

/// Drivers parse bytes from a tenant's database, and a panic there used to end all scheduled work.
#[tokio::test(start_paused = true)]
async fn panic_in_a_driver_fails_only_that_attempt() {
    let node = start_rotating(json!({})).await;
    take_log(&node);
    node.database.0.lock().fault = Some((0, Fault::Panic));
    assert_rotation_fails(&node, "internal error").await;
    assert_eq!(rotate(&node, json!({})).await["versionId"], "v2");
    assert!(logs_in(&node, "ACSCurrent").await);
}

#[tokio::test]
async fn id_of_a_version_that_a_caller_wrote_does_not_pass_for_a_rotation() {
    let node = start_rotating(json!({})).await;
    let request = db(json!({"versionId": "v1", "force": true}));
    node.fails("app", "RotateSecret", request, "ALREADY_EXISTS", "choose another id").await;
    for _ in 0..2 {
        assert_eq!(rotate(&node, json!({"versionId": "next"})).await["completed"], true);
    }
    assert_eq!(rotation(&node).completed, 1);
}
