//! What a cluster lists and refuses before its version is raised.

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_state::command::Command;

use super::*;
use crate::jwt::{Signer, with_keys};
use crate::node::{MAIN, OTHER, on_instance};

/// Returns the changes of cluster version 22.
async fn listed(node: &Json) -> Vec<Value> {
    listed_for(node, 22).await
}

pub(super) async fn listed_for(node: &Json, version: u32) -> Vec<Value> {
    let (mut changes, mut token) = (Vec::new(), String::new());
    loop {
        let page = node.ok("operator", "ListAccessChanges", json!({"pageToken": token})).await;
        changes.extend(page["changes"].as_array().cloned().unwrap_or_default());
        token = page["nextPageToken"].as_str().unwrap_or_default().to_owned();
        if token.is_empty() {
            changes.retain(|one| one["clusterVersion"] == version);
            return changes;
        }
    }
}

#[tokio::test]
async fn affected_callers_are_listed_until_they_are_fixed() {
    let node = &Json::start().await;
    set_version(node, ClusterVersion::SECRET_ROTATION);
    node.bind("job", &[on_instance(Role::KeyUser, OTHER)]);
    let (allow, deny) =
        (|actions| statement("Allow", actions, "*"), |actions| statement("Deny", actions, "*"));
    for (statements, expected) in [
        (vec![allow("ReEncrypt")], &["into another instance"][..]),
        (vec![allow("ReEncrypt"), allow("Decrypt")], &[]),
        (vec![allow("CreateSecret")], &["imported or external"]),
        (vec![allow("*"), deny("GetSecretValue")], &["imported or external"]),
        (vec![allow("*"), deny("Delete*")], &["fewer versions", "action pattern"]),
        (vec![statement("Deny", "*", "alias/prod-*")], &["former aliases"]),
        (vec![allow("*"), deny("Decrypt")], &["give an alias"]),
        (vec![allow("*")], &[]),
    ] {
        attach(node, "job", &statements).await;
        let changes = listed(node).await;
        assert_eq!(changes.len(), expected.len(), "{statements:?}: {changes:?}");
        for (one, words) in changes.iter().zip(expected) {
            assert!(
                one["caller"] == "job" && one["change"].as_str().unwrap().contains(words),
                "{one}"
            );
        }
    }

    // A key's policy is listed after those of callers, here on the second page.
    for number in 0..256 {
        node.template(&format!("app-{number}"), "main", "decrypt-only", &[]).await;
    }
    attach(node, "job", &[allow("Sign")]).await;
    let key = create_key(node, "main", "").await;
    node.policy(
        json!({"keyId": key}),
        json!([{"Effect": "Allow", "Principal": "job", "Action": "ReEncrypt"}]),
    )
    .await;
    assert_eq!(listed(node).await[0]["policy"], format!("key/{}", key.as_str().unwrap()));
    let expected = ClusterRecord::load(&*node.control.view(), &()).unwrap().unwrap().revision;
    node.control.apply(None, Command::RaiseVersion { to: ClusterVersion::NEWEST, expected });
    assert!(listed(node).await.is_empty());
}

#[tokio::test]
async fn policy_that_an_older_node_would_misread_is_refused() {
    let node = &Json::start().await;
    set_version(node, ClusterVersion::SECRET_ROTATION);
    let mut consent = statement("Allow", "ReEncrypt", "*");
    consent["Condition"] = json!({"StringEquals": {"kms:DestinationInstance": MAIN.to_string()}});
    for new in [
        consent,
        statement("Deny", "Sign Destroy*Versions", "*"),
        statement("Deny", "*", "transit/*"),
    ] {
        let document = json!({"Statement": [new]}).to_string();
        let request = json!({"target": {"caller": "job", "name": "p"}, "document": document});
        node.fails("admin", "PutPolicy", request, "CLUSTER_VERSION_TOO_LOW", "22").await;
    }
}

#[tokio::test]
async fn caller_whose_names_would_stop_resolving_is_listed() {
    let node = &Json::start().await;
    set_version(node, ClusterVersion::SECRET_ROTATION);
    node.template("job", "", "decrypt-only", &[&format!("{MAIN}/key/*")]).await;
    assert!(listed(node).await.is_empty());
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    node.ok(
        "eve",
        "PutPolicy",
        json!({"target": {"caller": "job", "instanceId": "other"}, "template": "decrypt-only"}),
    )
    .await;
    assert!(listed(node).await[0]["fix"].as_str().unwrap().contains("set-default-instances"));
}

/// Returns the callers named `t-*` for which version 26 has a change with these words.
async fn losers(node: &Json, words: &str) -> Vec<String> {
    let changes = listed_for(node, 26).await;
    let matching = changes.iter().filter(|one| one["change"].as_str().unwrap().contains(words));
    let names = matching.filter_map(|one| one["caller"].as_str()?.strip_prefix("t-"));
    names.map(str::to_owned).collect()
}

#[tokio::test]
async fn callers_that_lose_used_aliases_are_listed() {
    let node = &Json::start().await;
    set_version(node, ClusterVersion::APPROVALS);
    let [admin, manager, user] =
        [Role::Admin, Role::KeyAdmin, Role::KeyUser].map(|role| on_instance(role, MAIN));
    let everywhere = Grant { role: Role::KeyAdmin, scope: Scope::Cluster };
    node.bind("t-alone", &[manager]);
    node.bind("t-admin", &[manager, admin]);
    node.bind("t-user", &[manager, user]);
    node.bind("t-elsewhere", &[manager, on_instance(Role::KeyUser, OTHER)]);
    node.bind("t-global", &[everywhere]);
    node.bind("t-global-user", &[everywhere, user, on_instance(Role::KeyUser, OTHER)]);
    attach(node, "t-policy", &[statement("Allow", "UpdateAlias", "*")]).await;
    attach(node, "t-signer", &[statement("Allow", "Sign", "*")]).await;
    node.bind("t-denied", &[manager]);
    attach(node, "t-denied", &[statement("Deny", "CreateAlias UpdateAlias", "*")]).await;
    assert_eq!(losers(node, "has been in use").await, ["alone", "elsewhere", "global", "policy"]);

    for number in 0..600 {
        node.bind(&format!("t-many-{number}"), &[manager]);
    }
    let first = node.ok("operator", "ListAccessChanges", json!({})).await;
    assert_ne!(first["nextPageToken"], "");
    assert_eq!(losers(node, "has been in use").await.len(), 604);
}

#[tokio::test]
async fn admins_whose_jwt_login_stops_creating_credentials_are_listed() {
    let node = &Json::start().await;
    set_version(node, ClusterVersion::APPROVALS);
    let mut put = with_keys(json!([Signer::new("one").jwk()]));
    put["issuer"]["rules"] = json!([{"caller": "t-ci.{sub}"}]);
    node.ok("admin", "PutJwtIssuer", put).await;
    node.bind("t-ci.root", &[Grant { role: Role::Admin, scope: Scope::Cluster }]);
    node.bind("t-ci.tenant", &[on_instance(Role::Admin, MAIN)]);
    node.bind("t-ci.app", &[on_instance(Role::KeyUser, MAIN)]);
    node.bind("t-person", &[on_instance(Role::Admin, MAIN)]);
    assert_eq!(losers(node, "JWT login").await, ["ci.root", "ci.tenant"]);

    set_version(node, ClusterVersion::SECRET_ROTATION);
    assert!(losers(node, "JWT login").await.is_empty(), "that version has no logins");
}
