//! What a cluster lists and refuses before its version is raised.

use twinkeep_core::access::Role;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_state::command::Command;

use super::*;
use crate::node::{MAIN, OTHER, on_instance};

async fn listed(node: &Json) -> Vec<Value> {
    let (mut changes, mut token) = (Vec::new(), String::new());
    loop {
        let page = node.ok("operator", "ListAccessChanges", json!({"pageToken": token})).await;
        changes.extend(page["changes"].as_array().cloned().unwrap_or_default());
        token = page["nextPageToken"].as_str().unwrap_or_default().to_owned();
        if token.is_empty() {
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
