//! Which rules a call needs, who sees its request, and the conditions of exemptions.

use twinkeep_core::access::Role;
use twinkeep_proto::v1::KeySpec;

use super::*;
use crate::node::{MAIN, OTHER, on_instance};

#[tokio::test]
async fn instance_rule_gates_what_reaches_the_instance_and_no_other_tenant() {
    let node = &start().await;
    node.bind("tenant", &[on_instance(Role::Admin, OTHER)]);
    enable(node, "main").await;
    node.ok("tenant", "GrantRoles", grant("other")).await;
    node.ok(OWNER, "CreateInstance", json!({"name": "new", "type": "INSTANCE_TYPE_SOFTWARE"}))
        .await;
    node.ok(OWNER, "ReleaseInstance", json!({"instanceId": "new", "pendingWindowDays": 7})).await;
    let second = rule("other", &["fay", "gus"]);
    node.fails("tenant", "PutApprovalRule", second.clone(), "PERMISSION_DENIED", "cluster admin")
        .await;
    // It would move the caller's default instance.
    gated(node, OWNER, "GrantRoles", &grant("other")).await;
    with_approval(node, "PutApprovalRule", second).await;

    let wide = gated(node, OWNER, "GrantRoles", &grant("")).await;
    assert_eq!(statement(node, &wide).await.call.rules, [MAIN, OTHER]);
    approve(node, &wide).await;
    assert_eq!(gated(node, OWNER, "GrantRoles", &grant("")).await, wide);
    let own = gated(node, "tenant", "GrantRoles", &grant("other")).await;
    node.fails(
        "dee",
        "ApproveChange",
        signature(&own, "dee"),
        "INVALID_APPROVAL",
        "not an approver",
    )
    .await;
    for (caller, count) in [("tenant", 1), ("dee", 1), ("fay", 2), ("auditor", 2), ("key-user", 0)]
    {
        assert_eq!(pending(node, caller).await, count, "{caller}");
    }
    let rules = node.ok("tenant", "ListApprovalRules", json!({})).await;
    assert_eq!(rules["rules"].as_array().unwrap().len(), 1);
    with_approval(node, "DeleteApprovalRule", json!({"instanceId": "main"})).await;
}

#[tokio::test]
async fn login_under_the_requesters_name_neither_sees_nor_spends_its_approvals() {
    let node = &start().await;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN), on_instance(Role::Admin, OTHER)]);
    let token = &crate::logins::token_in_other(node, "tenant", "tenant").await;
    enable(node, "").await;
    let foreign = gated(node, "tenant", "GrantRoles", &grant("main")).await;
    assert_eq!(pending(node, token).await, 0);
    for rpc in ["ListApprovals", "RejectChange"] {
        assert_eq!(node.reason(token, rpc, json!({"approvalId": foreign})).await, "NOT_FOUND");
    }
    approve(node, &gated(node, "tenant", "GrantRoles", &grant("other")).await).await;
    gated(node, token, "GrantRoles", &grant("other")).await;
}

#[tokio::test]
async fn only_removing_an_allow_is_exempt() {
    let node = &start().await;
    let target = json!({"caller": "eve", "name": "p", "instanceId": "main"});
    let [encrypt, sign, deny] = [("Allow", "Encrypt"), ("Allow", "Sign"), ("Deny", "Decrypt")]
        .map(|(effect, action)| json!({"Effect": effect, "Action": action, "Resource": "*"}));
    node.policy(target.clone(), json!([encrypt, sign, deny])).await;
    enable(node, "main").await;
    let put =
        |all: Value| json!({"target": target, "document": json!({"Statement": all}).to_string()});
    node.ok(OWNER, "PutPolicy", put(json!([encrypt, deny]))).await;
    gated(node, OWNER, "PutPolicy", &put(json!([encrypt, sign, deny]))).await;
    gated(node, OWNER, "DeletePolicy", &json!({"target": target})).await;
    with_approval(node, "PutPolicy", put(json!([encrypt]))).await;
    node.ok(OWNER, "DeletePolicy", json!({"target": target})).await;
}

#[tokio::test]
async fn daily_work_and_revocations_need_no_approval() {
    let node = &start().await;
    node.ok(OWNER, "GrantRoles", grant("main")).await;
    let created = node.ok(OWNER, "CreateAccessKey", json!({"caller": "eve"})).await;
    enable(node, "").await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    for (rpc, body) in [
        (
            "CreateKey",
            json!({
                "instanceId": "main", "spec": "KEY_SPEC_AES_256", "setup": {"alias": "alias/a"},
            }),
        ),
        ("CreateSecret", json!({"instanceId": "main", "name": "s", "value": base64("{}")})),
        ("PutSecretValue", json!({"instanceId": "main", "name": "s", "value": base64("{}")})),
        ("PatchSecretValue", json!({"instanceId": "main", "name": "s", "patch": base64("{}")})),
        ("RenameNode", json!({"nodeId": 1, "name": "a1"})),
        ("DisableKey", json!({"keyId": key})),
        ("RevokeRoles", grant("main")),
        ("RevokeAccessKey", json!({"accessKeyId": created["accessKey"]["accessKeyId"]})),
    ] {
        node.ok(OWNER, rpc, body).await;
    }
}
