//! What approvers see besides a request's fields.

use twinkeep_core::access::Role;
use twinkeep_core::state::Table;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use super::*;
use crate::hsm_assignment::SECURITY_DOMAIN;
use crate::node::{MAIN, OTHER, on_instance};

/// Returns what a gated call shows as `now`, `afterwards` and `adds access`.
async fn preview(node: &Json, caller: &str, rpc: &str, body: Value) -> [String; 3] {
    let id = gated(node, caller, rpc, &body).await;
    [
        shown(node, &id, "now").await,
        shown(node, &id, "afterwards").await,
        shown(node, &id, "adds access").await,
    ]
}

#[tokio::test]
async fn policy_shows_its_old_statements_and_the_deny_that_it_drops() {
    let node = &start().await;
    let target = json!({"keyId": node.key(KeySpec::Aes256).await.key_id});
    let [kept, dropped, added] =
        [("Allow", "a", "Encrypt"), ("Deny", "b", "Decrypt"), ("Allow", "c", "ReEncrypt")].map(
            |(effect, who, action)| json!({"Effect": effect, "Principal": who, "Action": action}),
        );
    node.policy(target.clone(), json!([kept, dropped])).await;
    enable(node, "main").await;
    let [now, after, access] =
        preview(node, OWNER, "PutPolicy", put_policy(&target, json!([kept, added]))).await;
    assert_eq!(now, "allow a: Encrypt on *\ndeny b: Decrypt on *");
    assert_eq!(after, "allow a: Encrypt on *\nallow c: ReEncrypt on *");
    assert!(access.starts_with("allow c: ReEncrypt on *\nno longer deny b: Decrypt"), "{access}");
}

#[tokio::test]
async fn grant_and_login_role_show_no_access_in_another_instance() {
    let node = &start().await;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    node.bind("eve", &[on_instance(Role::Auditor, MAIN), on_instance(Role::KeyAdmin, OTHER)]);
    enable(node, "").await;
    let [now, after, access] = preview(node, "tenant", "GrantRoles", grant("main")).await;
    assert_eq!(now, "eve has AUDITOR on instance main");
    assert_eq!(after, "eve has KEY_USER on instance main\neve has AUDITOR on instance main");
    assert_eq!(access, "eve has KEY_USER on instance main");

    let name = json!({"instanceId": "main", "mount": "approle", "name": "r"});
    let role = json!({"role": {"name": name, "caller": "eve", "appRole": {}}});
    let [now, after, access] = preview(node, "tenant", "PutLoginRole", role).await;
    assert!(now == "(nothing)" && after.contains("caller: eve"), "{now} {after}");
    assert!(access.contains("AUDITOR") && !access.contains("KEY_ADMIN"), "{access}");
    let [.., access] = preview(node, OWNER, "CreateToken", json!({"caller": "eve"})).await;
    assert!(access.contains("KEY_ADMIN on instance other"), "{access}");
}

#[tokio::test]
async fn settings_show_their_old_and_new_values() {
    let node = &start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok(OWNER, "CreateSecret", json!({"instanceId": "main", "name": "s", "value": "eA=="}))
        .await;
    node.ok(OWNER, "UpdateRotationPolicy", json!({"keyId": key, "periodDays": 30})).await;
    enable(node, "").await;
    let secret = json!({"instanceId": "main", "name": "s", "numbers": [1]});
    let deletion = json!({"keyId": key, "pendingWindowDays": 7});
    for (rpc, body, before, afterwards) in [
        ("UpdateRotationPolicy", json!({"keyId": key, "periodDays": 90}), ": 30", ": 90"),
        ("ScheduleKeyDeletion", deletion, "ENABLED", "PENDING_DELETION"),
        ("DestroySecretVersions", secret, "v1: Active", "v1: Destroyed"),
        ("UpdateInstance", json!({"instanceId": "main", "name": "x"}), "name: main", "name: x"),
        ("PutApprovalRule", rule("", &["dee", "fay"]), "eli", "fay"),
        ("SetRateLimits", json!({"callerReadsPerS": 7}), "", "caller_reads_per_s: 7"),
    ] {
        let [now, after, _] = preview(node, OWNER, rpc, body).await;
        assert!(now.contains(before) && after.contains(afterwards), "{rpc}: {now} / {after}");
    }
}

#[tokio::test]
async fn tag_shows_the_callers_that_it_lets_in() {
    let node = &start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let condition = json!({"StringEquals": {"kms:tag/team": "shop"}});
    let allow =
        json!([{"Effect": "Allow", "Action": "Decrypt", "Resource": "*", "Condition": condition}]);
    node.policy(json!({"caller": "shop", "name": "p", "instanceId": "main"}), allow).await;
    enable(node, "main").await;
    let tag = |value| json!({"keyId": key, "tags": [{"key": "team", "value": value}]});
    let [.., access] = preview(node, OWNER, "TagKey", tag("shop")).await;
    assert_eq!(access, "allow shop: Decrypt");
    let [.., access] = preview(node, OWNER, "TagKey", tag("other")).await;
    assert_eq!(access, "(nothing)");
}

#[tokio::test]
async fn private_key_in_a_ca_file_is_neither_shown_nor_stored() {
    let node = &start().await;
    enable(node, "main").await;
    let put = |key: &str| {
        let label = "EC PRIVATE KEY-----";
        json!({
            "instanceId": "main", "name": "pg", "engine": "DATABASE_ENGINE_POSTGRESQL",
            "address": "db.invalid:5432", "accounts": ["app"],
            "caCertificatePem":
                format!("-----BEGIN {label}\n{key}\n-----END {label}\n{SECURITY_DOMAIN}"),
        })
    };
    let id = gated(node, OWNER, "PutDatabaseConnection", &put("Y2FuYXJ5")).await;
    assert!(fields(node, &id).await.concat().contains("MIIBPDCB76AD"), "the certificate");
    let rows = node.control.view().scan(Table::Cluster, &[], &[], usize::MAX).unwrap();
    assert!(rows.iter().all(|(_, value)| !String::from_utf8_lossy(value).contains("Y2FuYXJ5")));
    assert_ne!(gated(node, OWNER, "PutDatabaseConnection", &put("cGFycm90")).await, id);
}

#[tokio::test]
async fn requester_gives_one_reason_which_is_listed_and_audited() {
    let node = &start().await;
    enable(node, "main").await;
    let id = gated(node, OWNER, "GrantRoles", &grant("main")).await;
    let (rpc, set) = ("SetApprovalReason", |text: &str| json!({"approvalId": id, "reason": text}));
    assert_eq!(node.reason("dee", rpc, set("mine")).await, "PERMISSION_DENIED");
    for bad in ["", " ", "a\nb", &"x".repeat(5000)] {
        node.fails(OWNER, rpc, set(bad), "INVALID_FIELD", "reason: give 1 to").await;
    }
    node.ok(OWNER, rpc, set("ticket 7")).await;
    assert!(format!("{:?}", node.recorded().pop().unwrap().resources).contains("ticket 7"));
    node.ok(OWNER, rpc, set("ticket 7")).await;
    node.fails(OWNER, rpc, set("other"), "INVALID_APPROVAL", "already has a reason").await;
    let listed = node.ok("dee", "ListApprovals", json!({})).await;
    assert_eq!(listed["approvals"][0]["reason"], "ticket 7");
    approve(node, &id).await;
    node.ok(OWNER, "GrantRoles", grant("main")).await;
}

#[tokio::test]
async fn caller_learns_only_the_rules_of_its_own_instances() {
    let node = &start().await;
    node.bind("near", &[on_instance(Role::KeyAdmin, MAIN)]);
    node.bind("far", &[on_instance(Role::Admin, OTHER)]);
    enable(node, "main").await;
    for (caller, scopes) in [("near", json!([MAIN.to_string()])), ("far", json!([]))] {
        let listed = node.ok(caller, "ListApprovals", json!({})).await;
        assert_eq!(listed.get("ruleScopes").unwrap_or(&json!([])), &scopes, "{caller}");
    }
}
