//! Policies on the secret ids of login roles, and concurrent changes of a role.

use super::*;
use crate::vault::Vault;

const WEB: &str = "login-role/approle/web";

fn statement(effect: &str, action: &str, resource: &str) -> Value {
    json!({"Effect": effect, "Action": action, "Resource": resource})
}

fn of_main(caller: &str) -> Value {
    json!({"caller": caller, "name": "p", "instanceId": "main"})
}

fn put_policy(target: Value, statements: Value) -> Value {
    json!({"target": target, "document": json!({"Statement": statements}).to_string()})
}

fn named(role: &str) -> Value {
    merged(name("main"), json!({"name": role}))
}

/// Starts a node with `approle/web` in both instances, and `approle/db` in `main`.
async fn three_roles() -> Json {
    let node = start(json!({}), json!({})).await;
    for (name, caller) in [(named("db"), "db"), (name("other"), "theirs")] {
        let settings = json!({"name": name, "caller": caller, "appRole": {}});
        node.ok("admin", "PutLoginRole", role(settings)).await;
    }
    node
}

async fn create(node: &Json, caller: &str, role: Value) -> String {
    node.reason(caller, "CreateSecretId", json!({"role": role})).await
}

#[tokio::test]
async fn policy_allows_the_secret_ids_of_one_role_in_both_apis() {
    let node = three_roles().await;
    node.policy(of_main("ci"), json!([statement("Allow", "kms:CreateSecretId", WEB)])).await;
    let created =
        node.ok("ci", "CreateSecretId", json!({"role": {"mount": "approle", "name": "Web"}})).await;
    node.ok("", "Login", merged(proof(), json!({"secretId": created["secretId"]}))).await;
    let cluster_wide = merged(name(""), json!({"clusterWide": true}));
    for other in [named("db"), named("none"), name("other"), cluster_wide] {
        assert_eq!(create(&node, "ci", other).await, DENIED);
    }
    for rpc in ["RevokeSecretId", "ListSecretIds", "DeleteLoginRole"] {
        assert_eq!(node.reason("ci", rpc, json!({"role": name("main")})).await, DENIED, "{rpc}");
    }
    let vault = Vault::sign_in(&node, "ci").await;
    for (role, expected) in [("web", 200), ("db", 403)] {
        let path = format!("auth/approle/role/{role}/secret-id");
        assert_eq!(vault.send("POST", &path, json!({})).await.0, expected);
    }
    for (role, expected) in [("approle/web", true), ("approle/db", false)] {
        let question = json!({
            "caller": "ci", "action": "CreateSecretId", "instanceId": "main", "loginRole": role,
        });
        let answer = node.ok("admin", "ExplainAccess", question).await;
        assert_eq!(answer["allowed"] == true, expected, "{answer}");
    }
}

#[tokio::test]
async fn cluster_wide_policy_allows_secret_ids_in_the_vault_api() {
    let node = three_roles().await;
    let allow = json!([statement("Allow", "kms:CreateSecretId", WEB)]);
    node.policy(json!({"caller": "ci", "name": "p"}), allow).await;
    let vault = Vault::sign_in(&node, "ci").await;
    let path = |role: &str| format!("auth/approle/role/{role}/secret-id");
    for (instance, role, expected) in
        [("main", "web", 200), ("other", "web", 200), ("main", "db", 403), ("none", "web", 403)]
    {
        let (status, body) = vault.send_in(instance, "POST", &path(role), json!({})).await;
        assert_eq!(status, expected, "{instance} {role}: {body}");
    }
    assert_eq!(vault.send_in("main", "GET", "secret/data/db", json!({})).await.0, 403);
    let (status, body) = vault.send("POST", &path("web"), json!({})).await;
    assert!(status == 400 && body.to_string().contains("VAULT_NAMESPACE"), "{body}");
}

#[tokio::test]
async fn delegate_is_not_refused_for_a_secret_id_that_is_gone() {
    let node = three_roles().await;
    let allow = |action| statement("Allow", action, "login-role/approle/w*");
    let allowed = ["RevokeSecretId", "ListSecretIds"].map(allow);
    node.policy(of_main("ci"), json!(allowed)).await;
    let vault = Vault::sign_in(&node, "ci").await;
    for (action, gone) in [("lookup", 204), ("destroy", 404)] {
        for (role, expected) in [("web", gone), ("db", 403), ("wbe", 404)] {
            let path = format!("auth/approle/role/{role}/secret-id/{action}");
            let (status, _) = vault.send("POST", &path, json!({"secret_id": "0".repeat(32)})).await;
            assert_eq!(status, expected, "{path}");
        }
    }
}

#[tokio::test]
async fn only_a_login_role_resource_allows_and_every_matching_deny_holds() {
    let node = three_roles().await;
    let all = statement("Allow", "kms:*", "login-role/approle/*");
    for (statements, expected) in [
        (json!([statement("Allow", "kms:*", "*")]), [DENIED, DENIED]),
        (json!([{"Effect": "Allow", "Action": "*", "Resource": ["*", WEB]}]), ["OK", DENIED]),
        (json!([all]), ["OK", "OK"]),
        (json!([all, statement("Deny", "CreateSecretId", WEB)]), [DENIED, "OK"]),
        (json!([all, statement("Deny", "kms:*", "*")]), [DENIED, DENIED]),
    ] {
        node.policy(of_main("ci"), statements.clone()).await;
        let results =
            [create(&node, "ci", named("web")).await, create(&node, "ci", named("db")).await];
        assert_eq!(results, expected, "{statements}");
        assert_eq!(node.reason("ci", "PutLoginRole", role(json!({}))).await, DENIED);
    }
    // An admin keeps the action under an instance's Deny of `*`, but not of a named role.
    for (resource, expected) in [("*", "OK"), (WEB, DENIED)] {
        node.policy(of_main("admin"), json!([statement("Deny", "kms:*", resource)])).await;
        assert_eq!(create(&node, "admin", named("web")).await, expected);
    }
}

#[tokio::test]
async fn instances_deny_takes_from_an_admin_only_the_secret_ids_of_the_roles_that_it_names() {
    let node = three_roles().await;
    let deny = json!([{"Effect": "Deny", "Action": "*", "Resource": ["*", WEB]}]);
    node.policy(of_main("admin"), deny).await;
    assert_eq!(create(&node, "admin", named("web")).await, DENIED);
    assert_eq!(create(&node, "admin", named("db")).await, "OK");
    node.ok("admin", "PutLoginRole", role(json!({}))).await;
    for role in ["web", "db"] {
        node.ok("admin", "DeleteLoginRole", json!({"role": named(role)})).await;
    }
}

#[tokio::test]
async fn statements_that_could_never_match_are_refused() {
    let node = three_roles().await;
    for (action, resource, words) in [
        ("CreateSecretId", "*", "login-role/MOUNT/NAME"),
        ("PutLoginRole", WEB, "only a role"),
        ("Decrypt", WEB, "could never match"),
        ("CreateSecretId", "login-role/web", "login-role/MOUNT/NAME"),
    ] {
        let body = put_policy(of_main("ci"), json!([statement("Allow", action, resource)]));
        node.fails("admin", "PutPolicy", body, "INVALID_FIELD", words).await;
    }
}

#[tokio::test]
async fn application_rotates_its_own_secret_id() {
    let node = three_roles().await;
    node.policy(of_main("web"), json!([statement("Allow", "kms:*SecretId*", WEB)])).await;
    let guard = json!([statement("Deny", "Sign", "*")]);
    node.policy(json!({"caller": "web", "name": "guard"}), guard).await;
    let old = login(&node).await;
    let created = node.ok(&old, "CreateSecretId", json!({"role": name("main")})).await;
    let proof = merged(proof(), json!({"secretId": created["secretId"]}));
    let new = token(&node, "", "Login", proof).await;
    node.ok(&new, "RevokeSecretId", secret(json!({}))).await;
    assert_eq!(state(&node, &old).await, REVOKED);
    let listed = node.ok(&new, "ListSecretIds", json!({"role": name("main")})).await;
    assert_eq!(listed["secretIds"], json!([created["details"]]));
}

#[tokio::test]
async fn admins_login_token_has_only_the_roles_that_another_credential_delegated() {
    let node = three_roles().await;
    node.bind("web", &[on_instance(Role::Admin, MAIN)]);
    let token = login(&node).await;
    let allow = json!([statement("Allow", "CreateSecretId", WEB)]);
    let body = put_policy(of_main("web"), allow.clone());
    node.fails(&token, "PutPolicy", body, DENIED, "token from a login").await;
    node.policy(of_main("web"), allow).await;
    assert_eq!(create(&node, &token, named("web")).await, "OK");
    let other = json!({"role": named("db")});
    node.fails(&token, "CreateSecretId", other, DENIED, "cannot create credentials").await;
}

#[tokio::test]
async fn put_with_an_outdated_etag_changes_nothing() {
    let node = Json::start().await;
    let put = async |etag: &Value, settings| {
        let body = merged(role(settings), json!({"expectedEtag": etag}));
        node.call("admin", "PutLoginRole", body).await
    };
    let first = put(&json!(""), json!({})).await["role"]["etag"].clone();
    let second = put(&first, json!({"noChildTokens": true})).await["role"].clone();
    node.ok("admin", "CreateSecretId", secret(json!({}))).await;
    for outdated in [json!(""), first] {
        assert_eq!(put(&outdated, json!({"ttlS": 5})).await["reason"], "REVISION_MISMATCH");
    }
    let listed = node.ok("admin", "ListLoginRoles", json!({"filter": name("main")})).await;
    assert_eq!(listed["roles"][0], second);
    assert_eq!(put(&second["etag"], json!({"ttlS": 5})).await["role"]["ttlS"], 5);
}

#[tokio::test]
async fn cluster_admins_update_can_leave_a_tenants_role_out_of_logins_without_an_instance() {
    let node = Json::start().await;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    node.ok("tenant", "PutLoginRole", role(json!({}))).await;
    for keeps in [true, false] {
        let body = merged(role(json!({})), json!({"keepNeedsInstance": keeps}));
        let stored = node.ok("admin", "PutLoginRole", body).await;
        assert_eq!(stored["role"]["needsInstance"] == true, keeps);
    }
}
