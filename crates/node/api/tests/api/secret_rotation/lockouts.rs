//! The checks before a rotation, and the periodic login check.

use serde_json::{Value, json};
use twinkeep_core::id::NodeId;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::secret::{RotationChange, RotationStep};

use super::{
    FIRST_PASSWORD, PUT, UPDATE, advance, connection, db, new_secret, rotate, rotation, start,
    start_rotating, stored, take_log, until,
};
use crate::node::{Json, MAIN};

/// Starts a leader with the secrets `db` and `last`.
async fn start_checking() -> Json {
    let node = start_rotating(json!({})).await;
    node.ok("app", "CreateSecret", new_secret("last", "billing", json!({}))).await;
    node
}

/// Runs a pass of the login check, and tells whether `db` was tried.
async fn pass_tries_login(node: &Json) -> bool {
    take_log(node);
    advance(node, 300);
    until(node, |_| node.database.0.lock().log.iter().any(|line| line == "login billing")).await;
    take_log(node).iter().any(|line| line == "login app")
}

async fn problem(node: &Json) -> Value {
    node.ok("admin", "Diagnose", json!({})).await["rotationProblems"][0]["kind"].clone()
}

#[tokio::test(start_paused = true)]
async fn lost_password_is_reported_and_not_tried_again() {
    let node = start_checking().await;
    node.database.set("app", "older");
    assert!(pass_tries_login(&node).await);
    assert_eq!(problem(&node).await, "login");
    for (rpc, is_shown) in [("DescribeSecret", true), ("GetSecretValue", false)] {
        let response = node.ok("app", rpc, db(json!({}))).await.to_string();
        assert_eq!(response.contains("rejected the password"), is_shown, "{rpc}");
    }
    // Nor does a new leader try it.
    tokio::spawn(twinkeep_jobs::background(&node.operations, NodeId::FIRST, &Default::default()));
    assert!(!pass_tries_login(&node).await);
}

#[tokio::test(start_paused = true)]
async fn stopped_check_continues_after_each_remedy() {
    let run = async |(rpc, request): (&str, Value)| {
        let node = start_checking().await;
        node.database.set("app", "older");
        assert!(pass_tries_login(&node).await);
        node.database.set("app", FIRST_PASSWORD);
        node.ok("admin", rpc, request).await;
        assert!(pass_tries_login(&node).await, "{rpc}");
        assert!(problem(&node).await.is_null(), "{rpc}");
    };
    let remedies =
        [(UPDATE, db(json!({}))), (PUT, connection(json!({}))), ("RotateSecret", db(json!({})))];
    futures::future::join_all(remedies.map(|remedy| Box::pin(run(remedy)))).await;
}

#[tokio::test(start_paused = true)]
async fn other_failure_is_stored_once_and_clears_itself() {
    let node = start_checking().await;
    node.database.0.lock().is_replica = true;
    assert!(pass_tries_login(&node).await);
    let failed = rotation(&node);
    assert!(failed.login_failure.is_some() && pass_tries_login(&node).await);
    assert_eq!(rotation(&node), failed);
    node.database.0.lock().is_replica = false;
    assert!(pass_tries_login(&node).await && rotation(&node).login_failure.is_none());
}

#[tokio::test(start_paused = true)]
async fn result_of_a_check_needs_the_same_password() {
    let node = start_rotating(json!({})).await;
    let applies = |expected| {
        let (name, step) = (stored(&node.control).name, RotationStep::Login(None));
        let change = RotationChange::Step { instance: MAIN, name, expected, step };
        matches!(node.control.apply(None, change.into()).outcome, Outcome::Applied(_))
    };
    let before = rotation(&node).index;
    rotate(&node, json!({})).await;
    assert!(!applies(before) && applies(rotation(&node).index));
}

#[tokio::test(start_paused = true)]
async fn replica_is_refused_everywhere() {
    let node = start_rotating(json!({})).await;
    node.database.0.lock().is_replica = true;
    for (rpc, request, reason) in [
        (PUT, connection(json!({})), "DATABASE_REJECTED"),
        ("CreateSecret", new_secret("new", "billing", json!({})), "DATABASE_REJECTED"),
        ("RotateSecret", db(json!({"force": true})), "ROTATION_FAILED"),
    ] {
        node.fails("admin", rpc, request, reason, "a replica").await;
    }
    assert_eq!(node.database.0.lock().passwords["app"], FIRST_PASSWORD);
}

#[tokio::test(start_paused = true)]
async fn interval_cannot_grow_beyond_the_lifetime_of_a_password() {
    let node = start_rotating(json!({"intervalSeconds": 600})).await;
    node.database.0.lock().lifetime = Some(std::time::Duration::from_secs(1000));
    let interval = |seconds| db(json!({"rotation": {"intervalSeconds": seconds}}));
    node.fails("admin", UPDATE, interval(2000), "DATABASE_REJECTED", "expires").await;
    node.ok("admin", UPDATE, interval(900)).await;
}

#[tokio::test(start_paused = true)]
async fn change_of_address_checks_only_new_accounts() {
    let node = start().await;
    node.database.0.lock().unfit = Some("billing");
    node.ok("admin", PUT, connection(json!({"address": "other.invalid:5432"}))).await;
    node.ok("admin", PUT, connection(json!({"accounts": ["app"]}))).await;
    node.fails("admin", PUT, connection(json!({})), "DATABASE_REJECTED", "unfit").await;
}

#[tokio::test(start_paused = true)]
async fn retry_does_not_switch_to_a_second_account_that_failed_its_proof() {
    let node = start_rotating(json!({"twoAccounts": true})).await;
    node.database.0.lock().unfit = Some("app_clone");
    for _ in 0..2 {
        node.fails("admin", "RotateSecret", db(json!({"force": true})), "ROTATION_FAILED", "unfit")
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_rotation_locks_out_an_administrator() {
    let node = start().await;
    let refused = async |rpc, request, words| {
        node.fails("admin", rpc, request, "ROTATION_STATE", words).await
    };
    let set_up =
        |two| json!({"name": "root", "rotation": {"connection": "pg", "twoAccounts": two}});
    let accounts = json!(["app", "app_clone", "keeper", "keeper_clone"]);
    node.ok("admin", PUT, connection(json!({"accounts": accounts}))).await;
    refused(UPDATE, set_up(true), "with one account").await;
    refused("CreateSecret", new_secret("copy", "keeper", json!({})), "that secret instead").await;
    node.ok("app", "CreateSecret", new_secret("db", "app", json!({"twoAccounts": true}))).await;
    refused(PUT, connection(json!({"adminSecret": "db"})), "with one account").await;

    let second =
        |address| connection(json!({"name": "second", "address": address, "accounts": []}));
    node.ok("admin", PUT, second("other.invalid:5432")).await;
    refused(UPDATE, set_up(false), "another address").await;
    node.ok("admin", PUT, second("db.invalid:5432")).await;
    node.ok("admin", UPDATE, set_up(false)).await;
    refused(PUT, second("other.invalid:5432"), "another address").await;
    node.ok("admin", PUT, connection(json!({"address": "other.invalid:5432"}))).await;
    node.fails(
        "admin",
        "RotateSecret",
        json!({"name": "root"}),
        "ROTATION_FAILED",
        "another address",
    )
    .await;
}
