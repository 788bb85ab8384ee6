//! Who can point a credential where, and which other changes a rotation allows.

use serde_json::json;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::instance::Release;
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_core::state::Table;
use twinkeep_pipeline::ports::ControlPlane as _;

use super::{
    FIRST_PASSWORD, PUT, UPDATE, connection, db, logs_in, new_secret, read, rotate, start,
    start_rotating, take_log, value,
};
use crate::node::{MAIN, OTHER, on_instance};

#[tokio::test(start_paused = true)]
async fn administrator_credential_goes_only_to_an_assigned_address() {
    let node = start().await;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    take_log(&node);
    assert_eq!(node.reason("app", PUT, connection(json!({}))).await, "PERMISSION_DENIED");
    node.fails("tenant", PUT, connection(json!({})), "PERMISSION_DENIED", "GET_SECRET_VALUE").await;
    node.template("tenant", "main", "secret-reader", &[]).await;
    for name in ["pg", "new"] {
        let moved = connection(json!({"name": name, "address": "other.invalid:5432"}));
        node.fails("tenant", PUT, moved, "NOT_ASSIGNED", "cluster admin").await;
    }
    assert_eq!(take_log(&node), [""; 0]);

    let second = |account| {
        connection(json!({"name": "new", "address": " DB.invalid:5432", "accounts": [account]}))
    };
    node.fails("tenant", PUT, second("app"), "IN_USE", "connection pg lists").await;
    node.ok("tenant", PUT, second("more")).await;
    let list = |token| {
        node.ok("tenant", "ListDatabaseConnections", json!({"pageSize": 1, "pageToken": token}))
    };
    assert_eq!(list("").await["nextPageToken"], "new");
    assert_eq!(list("new").await["connections"][0]["name"], "pg");
}

#[tokio::test(start_paused = true)]
async fn wrong_connection_is_refused_with_its_cause() {
    let node = start().await;
    node.ok("app", "CreateSecret", json!({"name": "weak", "value": value("app")})).await;
    node.ok("app", "CreateSecret", json!({"name": "text", "value": "eA=="})).await;
    for (more, reason, words) in [
        (json!({"address": "db.invalid"}), "INVALID_FIELD", "HOST:PORT"),
        (json!({"accounts": ["a".repeat(64)]}), "INVALID_FIELD", "accounts"),
        (json!({"caCertificatePem": "x"}), "INVALID_FIELD", "ca_certificate_pem"),
        (json!({"adminSecret": "none"}), "NOT_FOUND", "secret none"),
        (json!({"adminSecret": "text"}), "INVALID_FIELD", "`username`"),
        (json!({"adminSecret": "weak"}), "DATABASE_REJECTED", "not an administrator"),
        (json!({"expectedRevision": 0}), "ALREADY_EXISTS", "pg exists"),
        (json!({"expectedRevision": 2}), "REVISION_MISMATCH", "revision 1"),
    ] {
        node.fails("admin", PUT, connection(more), reason, words).await;
    }
}

#[tokio::test(start_paused = true)]
async fn tenant_learns_nothing_of_other_connections_and_a_cluster_admin_is_warned() {
    let node = start().await;
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    node.template("eve", "other", "secret-admin", &[]).await;
    let theirs = |account| {
        connection(json!({"instanceId": "other", "adminSecret": "", "accounts": [account]}))
    };
    assert_eq!(node.reason("eve", PUT, theirs("app")).await, "NOT_ASSIGNED");
    assert_eq!(
        node.reason("eve", "CreateSecret", new_secret("db", "app", json!({}))).await,
        "NOT_FOUND"
    );
    node.ok("app", "CreateSecret", new_secret("bills", "billing", json!({}))).await;
    node.fails("admin", PUT, theirs("billing"), "IN_USE", &MAIN.to_string()).await;
    node.ok("admin", PUT, theirs("own")).await;
    // Listing an account reserves nothing.
    node.ok("eve", PUT, theirs("shop")).await;
    node.ok("admin", PUT, connection(json!({"name": "new", "accounts": ["shop"]}))).await;
    node.ok("eve", PUT, theirs("app")).await;
    node.ok("admin", PUT, connection(json!({}))).await;

    // Both know the password. The second rotation must not lock out the first one's applications.
    for caller in ["eve", "app"] {
        node.ok(caller, "CreateSecret", new_secret("db", "app", json!({}))).await;
    }
    rotate(&node, json!({})).await;
    assert_eq!(
        node.reason("eve", "RotateSecret", db(json!({"force": true}))).await,
        "ROTATION_FAILED"
    );
    assert!(logs_in(&node, "ACSCurrent").await);
}

#[tokio::test(start_paused = true)]
async fn writer_gets_only_listed_and_free_accounts_whose_passwords_it_has() {
    let node = start().await;
    let second = |account, password| {
        json!({
            "twoAccounts": true, "secondAccount": account, "secondPassword": password,
        })
    };
    node.database.set("app_clone", "unknown");
    for (account, policy, reason, words) in [
        ("unlisted", json!({}), "NOT_ASSIGNED", "`unlisted`"),
        ("billing", json!({"twoAccounts": true}), "NOT_ASSIGNED", "`billing_clone`"),
        ("app_clone", json!({}), "DATABASE_REJECTED", "login"),
        ("app", second("keeper", ""), "INVALID_FIELD", "second_password"),
        ("app", second("keeper", "guess"), "DATABASE_REJECTED", "keeper"),
        ("app", second("app", FIRST_PASSWORD), "INVALID_FIELD", "differ"),
        ("app", json!({"intervalSeconds": 59}), "INVALID_FIELD", "give 60"),
    ] {
        node.fails("app", "CreateSecret", new_secret("db", account, policy), reason, words).await;
    }
    let request = new_secret("db", "app", second("billing", FIRST_PASSWORD));
    node.ok("app", "CreateSecret", request.clone()).await;
    assert_eq!(node.reason("app", "CreateSecret", request).await, "ALREADY_EXISTS");
    assert_eq!(
        node.reason("app", "CreateSecret", new_secret("again", "billing", json!({}))).await,
        "IN_USE"
    );
    rotate(&node, json!({})).await;
    assert_eq!(read(&node, "ACSCurrent").await["username"], "billing");
}

#[tokio::test(start_paused = true)]
async fn setup_needs_both_permissions() {
    let node = start().await;
    let setup = json!({"name": "root", "rotation": {"connection": "pg"}});
    let create = new_secret("db", "app", json!({}));
    for (rpc, body, missing) in
        [("CreateSecret", &create, "ROTATION_POLICY"), (UPDATE, &setup, "GET_SECRET_VALUE")]
    {
        let target = json!({"caller": "one", "name": "p", "instanceId": "main"});
        node.policy(target, json!([{"Effect": "Allow", "Action": rpc, "Resource": "*"}])).await;
        node.fails("one", rpc, body.clone(), "PERMISSION_DENIED", missing).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_rotation_changes_the_versions_in_use() {
    let node = start_rotating(json!({})).await;
    rotate(&node, json!({})).await;
    for (rpc, more) in [
        ("PutSecretValue", json!({"value": value("keeper")})),
        ("PutSecretValue", json!({"value": value("keeper"), "stages": ["ACSPending"]})),
        ("PutSecretValue", json!({"value": value("keeper"), "imported": {"number": 9}})),
        ("UpdateSecretVersionStage", json!({"stage": "ACSCurrent", "versionId": "v1"})),
        ("DeleteSecretVersions", json!({"current": true})),
        ("DestroySecretVersions", json!({"numbers": [1, 2]})),
        (UPDATE, json!({"rotation": {"connection": "pg", "twoAccounts": true}})),
    ] {
        node.fails("app", rpc, db(more), "ROTATION_STATE", "rotates automatically").await;
    }
    node.ok("app", "DestroySecretVersions", db(json!({"numbers": [1]}))).await;
    node.ok("app", UPDATE, db(json!({"remove": true}))).await;
    node.ok("app", "PutSecretValue", db(json!({"value": value("billing")}))).await;
    node.fails("app", "RotateSecret", db(json!({})), "ROTATION_STATE", "no rotation").await;
    node.ok("app", UPDATE, db(json!({"rotation": {"connection": "pg"}}))).await;
    assert_eq!(
        rotate(&node, json!({})).await["secret"]["rotation"]["accounts"],
        json!(["billing"])
    );
}

#[tokio::test(start_paused = true)]
async fn connection_account_and_administrator_stay_while_they_are_used() {
    let node = start_rotating(json!({"twoAccounts": true})).await;
    let delete = || {
        node.reason(
            "admin",
            "DeleteDatabaseConnection",
            json!({"instanceId": "main", "name": "pg"}),
        )
    };
    assert_eq!(node.reason("admin", PUT, connection(json!({"accounts": ["app"]}))).await, "IN_USE");
    assert_eq!(
        node.reason("admin", PUT, connection(json!({"adminSecret": ""}))).await,
        "ROTATION_STATE"
    );
    for force in [false, true] {
        node.fails(
            "app",
            "DeleteSecret",
            json!({"name": "root", "force": force}),
            "IN_USE",
            "connection pg",
        )
        .await;
        assert_eq!(delete().await, "IN_USE");
        node.ok("app", "DeleteSecret", db(json!({"force": force}))).await;
    }
    assert_eq!(delete().await, "OK");
    node.ok("app", "DeleteSecret", json!({"name": "root"})).await;
}

#[tokio::test(start_paused = true)]
async fn release_of_the_instance_leaves_no_row() {
    use twinkeep_core::instance::{InstanceChange, InstanceEdit};

    let node = start_rotating(json!({"intervalSeconds": 60})).await;
    let rows = || {
        ["database", "rotation-due/"].map(|prefix| {
            node.control.view().scan(Table::Cluster, prefix.as_bytes(), &[], 9).unwrap().len()
        })
    };
    assert_eq!(rows(), [2, 1]);
    let mut main = InstanceRecord::load(&*node.control.view(), &MAIN).unwrap().unwrap();
    main.settings.release = Some(Release::Running(None));
    node.control.write(|state| main.store(state));
    let edit = InstanceEdit::ContinueRelease;
    node.control
        .apply(None, InstanceChange::Edit { instance: MAIN, edit, expected: main.revision }.into());
    assert_eq!(rows(), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn moving_a_connection_needs_read_access_to_its_secrets() {
    let node = start_rotating(json!({})).await;
    node.bind("blind", &[Grant { role: Role::Admin, scope: Scope::Cluster }]);
    let moved = connection(json!({"address": "other.invalid:5432", "adminSecret": ""}));
    node.fails("blind", PUT, moved.clone(), "PERMISSION_DENIED", "GET_SECRET_VALUE").await;
    node.ok("admin", PUT, moved).await;
}

#[tokio::test(start_paused = true)]
async fn database_that_accepts_any_password_is_refused() {
    let node = start().await;
    node.database.0.lock().trusts_all = true;
    node.fails(
        "app",
        "CreateSecret",
        new_secret("db", "app", json!({})),
        "DATABASE_REJECTED",
        "any password",
    )
    .await;
}
