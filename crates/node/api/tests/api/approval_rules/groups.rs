//! Groups give no way around a rule, and approvers see what a group gets.

use super::*;
use crate::groups::{Company, roles};

#[tokio::test]
async fn grants_to_groups_and_changes_that_lift_their_denies_wait() {
    let company = Company::start().await;
    let node = &company.node;
    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    company.deny("group:partner:interns", "main", "kms:Decrypt").await;
    enable(node, "").await;
    let root = company.member(&["root"]);
    let adds = async |rpc: &str, body: Value| {
        shown(node, &gated(node, &root, rpc, &body).await, "adds access").await
    };
    let granted = adds("GrantRoles", roles("group:sso:pay", "KEY_USER", "main")).await;
    assert_eq!(granted, "group:sso:pay has KEY_USER on instance main");
    let deleted = adds("DeleteJwtIssuer", json!({"name": "partner"})).await;
    assert!(deleted.contains("may escape the Denies"), "{deleted}");
    let changed = adds("PutJwtIssuer", company.issuer("partner", "roles")).await;
    assert!(changed.contains("may escape the Denies"), "{changed}");
    let request = gated(node, "admin", "PutJwtIssuer", &company.issuer("sso", "roles")).await;
    let changed = shown(node, &request, "adds access").await;
    assert!(changed.contains("group:sso:root has ADMIN on the cluster"), "{changed}");
}

/// A cluster admin's grant in one instance can move the names of another instance's application.
#[tokio::test]
async fn cluster_admin_through_a_group_cannot_redirect_a_protected_caller() {
    let company = Company::start().await;
    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    company.grant("admin", "sso.ann", "AUDITOR", "other").await;
    company.grant("admin", "app", "KEY_USER", "main").await;
    enable(&company.node, "main").await;
    let (root, grant) = (company.member(&["root"]), roles("app", "KEY_USER", "other"));
    gated(&company.node, &root, "GrantRoles", &grant).await;
}
