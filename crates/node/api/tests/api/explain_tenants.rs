//! What ExplainAccess tells an instance's admin about the callers of other instances.

use serde_json::json;
use twinkeep_core::access::Role;
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, MAIN, OTHER, on_instance, on_key};

#[tokio::test]
async fn another_tenants_caller_is_explained_like_an_unused_name() {
    let node = Json::start().await;
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    let theirs = node.key(KeySpec::Aes256).await.key_id;
    let own = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
    let deny = json!([{"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt"}]);
    node.policy(json!({"keyId": own}), deny).await;
    let mut questions = Vec::new();
    for caller in ["by-role", "by-key", "by-policy", "shared", "limited", "denied"] {
        for action in ["GenerateRandom", "WatchTopology", "GetCallerIdentity", "ListKeys", "Seal"] {
            questions.push(json!({"caller": caller, "action": action, "instanceId": "other"}));
        }
        for action in ["Encrypt", "Decrypt", "RenewCertificate"] {
            questions.push(json!({"caller": caller, "action": action, "keyId": own}));
        }
        questions.push(json!({"caller": caller, "action": "GetSecretValue", "secretName": "s"}));
    }
    let ask = async || {
        let mut responses = Vec::new();
        for question in &questions {
            let mut response = node.ok("eve", "ExplainAccess", question.clone()).await;
            response["stateIndex"].take();
            responses.push(response);
        }
        responses
    };
    let unused = ask().await;

    node.bind("by-role", &[on_instance(Role::KeyUser, MAIN)]);
    node.bind("by-key", &[on_key(Role::KeyUser, &theirs)]);
    node.template("by-policy", "main", "encrypt-only", &[]).await;
    let allow = json!([{"Effect": "Allow", "Principal": "shared", "Action": "kms:Encrypt"}]);
    node.policy(json!({"keyId": theirs}), allow).await;
    node.template("limited", "", "secret-admin", &[&format!("{MAIN}/secret/*")]).await;
    node.template("limited", "", "decrypt-only", &[&format!("key/{theirs}")]).await;
    let deny = json!([{"Effect": "Deny", "Action": "*", "Resource": "*"}]);
    node.policy(json!({"caller": "denied", "name": "p"}), deny).await;
    let mut revealing = ask().await;
    let mut unused = unused.iter();
    revealing.retain(|response| Some(response) != unused.next());
    assert!(revealing.is_empty(), "{} responses: {}", revealing.len(), json!(revealing));

    // Cluster-wide admins, and admins of the caller's own instance, still get the real decision.
    node.bind("bob", &[on_instance(Role::Admin, MAIN)]);
    node.bind("denied", &[on_instance(Role::KeyUser, MAIN)]);
    for (admin, instance) in [("admin", "other"), ("bob", "main")] {
        for caller in ["by-role", "by-key", "by-policy", "shared", "limited", "denied"] {
            let body =
                json!({"caller": caller, "action": "GenerateRandom", "instanceId": instance});
            let response = node.ok(admin, "ExplainAccess", body).await;
            assert_eq!(response["allowed"], caller != "denied", "{response}");
        }
    }
}
