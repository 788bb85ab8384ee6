//! Changes whose effect on an AWS key policy its text does not show: paths, bound roles, accounts.

use twinkeep_core::arn::Account;
use twinkeep_core::login::{LoginChange, LoginUsage, RoleKey};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use super::*;
use crate::aws_policies::{MISSING, iam};
use crate::node::MAIN;

fn statement(effect: &str, names: &[&str]) -> Value {
    let arns: Vec<_> = names.iter().map(|name| iam(name)).collect();
    json!({"Effect": effect, "Principal": {"AWS": arns}, "Action": "kms:Encrypt", "Resource": "*"})
}

fn deny_if(operator: &str, key: &str, value: &str) -> Value {
    json!({
        "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
        "Condition": {operator: {key: value}},
    })
}

fn put(key: &str, more: &[&Value]) -> Value {
    let mut account = statement("Allow", &["root"]);
    account["Action"] = json!("kms:*");
    let all = [&[&account], more].concat();
    let document = json!({"Version": "2012-10-17", "Statement": all}).to_string();
    json!({"target": {"keyId": key}, "document": document})
}

async fn with_key() -> (Json, String) {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    (node, key)
}

fn web() -> Value {
    json!({"instanceId": "main", "mount": "sts", "name": "web"})
}

fn put_web() -> Value {
    json!({"role": {"name": web(), "caller": "web", "sourceCallers": ["ci"]}})
}

/// Returns a put that allows the role `sts/web`, under a rule. The key already has that policy.
async fn with_bound_role() -> (Json, Value) {
    let (node, key) = with_key().await;
    node.ok(OWNER, "PutLoginRole", put_web()).await;
    let put = put(&key, &[&statement("Allow", &["role/web"])]);
    node.ok(OWNER, "PutPolicy", put.clone()).await;
    enable(&node, "main").await;
    (node, put)
}

#[tokio::test]
async fn change_of_the_path_that_a_deny_tests_waits() {
    for (operator, pattern, name, path) in [
        ("ArnLike", "user/ops-*", "eve", "user/ops-team/eve"),
        ("ArnNotLike", "user/billing-*", "billing-import", "user/batch/billing-import"),
    ] {
        let (node, key) = &with_key().await;
        let mut user = grant("main");
        user["caller"] = json!(name);
        node.ok(OWNER, "GrantRoles", user).await;
        for (role, aws_name) in [("one", &path["user/".len()..]), ("two", &format!("x/{name}"))] {
            let role = json!({
                "name": {"instanceId": "main", "mount": "approle", "name": role},
                "caller": name, "appRole": {}, "awsName": aws_name,
            });
            node.ok(OWNER, "PutLoginRole", json!({"role": role})).await;
        }
        let allow = statement("Allow", &[path]);
        let deny = deny_if(operator, "aws:PrincipalArn", &iam(pattern));
        node.ok(OWNER, "PutPolicy", put(key, &[&allow, &deny])).await;
        enable(node, "main").await;
        assert_eq!(node.reason(name, "Encrypt", json!({"keyId": key})).await, "PERMISSION_DENIED");

        let id = gated(node, OWNER, "PutPolicy", &put(key, &[&deny])).await;
        let access = shown(node, &id, "adds access").await;
        assert!(access.contains(name) && access.contains("Deny"), "{access}");
        // A new exception gives the caller another path.
        let other = deny_if("ArnNotEquals", "aws:PrincipalArn", &iam(&format!("user/x/{name}")));
        gated(node, OWNER, "PutPolicy", &put(key, &[&other, &deny])).await;
        let plain = statement("Deny", &["role/c"]);
        node.ok(OWNER, "PutPolicy", put(key, &[&plain, &allow, &deny])).await;
    }
}

#[tokio::test]
async fn deny_gains_a_principal_at_once_and_loses_one_after_approval() {
    let (node, key) = &with_key().await;
    enable(node, "main").await;
    let deny = |names| put(key, &[&statement("Deny", names)]);
    node.ok(OWNER, "PutPolicy", deny(&["role/a"])).await;
    node.ok(OWNER, "PutPolicy", deny(&["role/a", "user/a", "role/b"])).await;
    gated(node, OWNER, "PutPolicy", &deny(&["role/a", "role/b"])).await;
}

#[tokio::test]
async fn race_with_the_deletion_of_a_role_does_not_unbind_its_allow() {
    let (node, put) = &with_bound_role().await;
    node.control.before_next(|control| {
        let (mount, name) = ("sts".parse().unwrap(), "web".parse().unwrap());
        let expected = LoginUsage::of(&*control.view(), MAIN).unwrap().revision;
        let delete = LoginChange::DeleteRole(RoleKey { instance: MAIN, mount, name }, expected);
        control.apply(Some("admin"), delete.into());
    });
    node.ok(OWNER, "PutPolicy", put.clone()).await;
    let encrypt = json!({"keyId": put["target"]["keyId"]});
    assert_eq!(node.reason("web", "Encrypt", encrypt).await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn deletion_of_a_role_voids_the_approval_of_its_allow() {
    let (node, key) = &with_key().await;
    node.ok(OWNER, "PutLoginRole", put_web()).await;
    enable(node, "main").await;
    let put = put(key, &[&statement("Allow", &["role/web"])]);
    approve(node, &gated(node, OWNER, "PutPolicy", &put).await).await;
    node.ok(OWNER, "DeleteLoginRole", json!({"role": web()})).await;
    node.fails(OWNER, "PutPolicy", put.clone(), "INVALID_FIELD", MISSING).await;
    with_approval(node, "PutLoginRole", put_web()).await;
    gated(node, OWNER, "PutPolicy", &put).await;
}

#[tokio::test]
async fn preview_shows_that_an_allow_passes_to_a_recreated_role() {
    let (node, put) = &with_bound_role().await;
    node.ok(OWNER, "DeleteLoginRole", json!({"role": web()})).await;
    with_approval(node, "PutLoginRole", put_web()).await;
    let id = gated(node, OWNER, "PutPolicy", put).await;
    assert_ne!(shown(node, &id, "now").await, shown(node, &id, "afterwards").await);
    assert!(shown(node, &id, "adds access").await.contains("role/web (bound to "));
}

#[tokio::test]
async fn restrictions_are_exempt_beside_a_deleted_role() {
    let (node, key) = &with_key().await;
    node.ok(OWNER, "PutLoginRole", put_web()).await;
    let (both, deny) =
        (statement("Allow", &["role/web", "user/a"]), statement("Deny", &["user/a"]));
    node.ok(OWNER, "PutPolicy", put(key, &[&both])).await;
    enable(node, "main").await;
    node.ok(OWNER, "DeleteLoginRole", json!({"role": web()})).await;
    node.ok(OWNER, "PutPolicy", put(key, &[&both, &deny])).await;
    node.ok(OWNER, "PutPolicy", put(key, &[&statement("Allow", &["role/web"]), &deny])).await;
    // The user of the same name is a new principal.
    let namesakes = statement("Allow", &["role/web", "user/web"]);
    gated(node, OWNER, "PutPolicy", &put(key, &[&namesakes, &deny])).await;
}

#[tokio::test]
async fn preview_names_a_changed_aws_name() {
    let node = &start().await;
    let mut named = put_web();
    named["role"]["awsName"] = json!("apps/Web");
    node.ok(OWNER, "PutLoginRole", named).await;
    enable(node, "main").await;
    let id = gated(node, OWNER, "PutLoginRole", &put_web()).await;
    let access = shown(node, &id, "adds access").await;
    assert!(access.contains("escape a Deny") && access.contains("from apps/Web"), "{access}");
}

#[tokio::test]
async fn tag_shows_the_login_role_that_it_lets_in() {
    let (node, key) = &with_key().await;
    node.ok(OWNER, "PutLoginRole", put_web()).await;
    let mut allow = statement("Allow", &["role/web"]);
    allow["Condition"] = json!({"StringEquals": {"aws:ResourceTag/env": "prod"}});
    node.ok(OWNER, "PutPolicy", put(key, &[&allow])).await;
    enable(node, "main").await;
    let tag = json!({"keyId": key, "tags": [{"key": "env", "value": "prod"}]});
    let id = gated(node, OWNER, "TagKey", &tag).await;
    assert_eq!(shown(node, &id, "adds access").await, "allow web: Encrypt");
}

#[tokio::test]
async fn preview_lists_only_the_new_principal() {
    for is_in_condition in [false, true] {
        let (node, key) = &with_key().await;
        let allow = |count| {
            let arns: Vec<_> = (0..count).map(|at| iam(&format!("user/service-{at}"))).collect();
            let mut allow = statement("Allow", &[]);
            allow["Principal"] = json!({"AWS": arns});
            if is_in_condition {
                allow["Principal"] = json!("*");
                allow["Condition"] = json!({"ArnEquals": {"aws:PrincipalArn": arns}});
            }
            put(key, &[&allow])
        };
        node.ok(OWNER, "PutPolicy", allow(40)).await;
        enable(node, "main").await;
        let id = gated(node, OWNER, "PutPolicy", &allow(41)).await;
        let access = shown(node, &id, "adds access").await;
        assert!(access.starts_with("allow service-40: "), "{access:.200}");
        assert_eq!(access.matches("allow ").count(), 1);
    }
}

#[tokio::test]
async fn revocation_does_not_lift_a_deny_on_other_accounts() {
    for by_policy in [false, true] {
        let (node, key) = &with_key().await;
        node.ok(OWNER, "GrantRoles", grant("main")).await;
        let target = json!({"caller": "eve", "name": "p", "instanceId": "other"});
        let sign = json!([{"Effect": "Allow", "Action": "Sign", "Resource": "*"}]);
        let [give, take] = match by_policy {
            true => [
                ("PutPolicy", put_policy(&target, sign)),
                ("DeletePolicy", json!({"target": target})),
            ],
            false => [("GrantRoles", grant("other")), ("RevokeRoles", grant("other"))],
        };
        node.ok(OWNER, give.0, give.1).await;
        let main = Account::of(MAIN).to_string();
        let deny = deny_if("StringNotEquals", "aws:PrincipalAccount", &main);
        node.ok(OWNER, "PutPolicy", put(key, &[&deny])).await;
        enable(node, "main").await;
        let encrypt = || node.reason("eve", "Encrypt", json!({"keyId": key}));
        assert_eq!(encrypt().await, "PERMISSION_DENIED");
        node.ok(OWNER, take.0, take.1).await;
        assert_eq!(encrypt().await, "PERMISSION_DENIED");

        // The next grant drops the former instance.
        let mut auditor = grant("main");
        auditor["grants"][0]["role"] = json!("ROLE_AUDITOR");
        let id = gated(node, OWNER, "GrantRoles", &auditor).await;
        let access = shown(node, &id, "adds access").await;
        assert!(access.contains("eve loses a default instance"), "{access}");
    }
}
