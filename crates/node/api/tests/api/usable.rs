//! ListUsableResources.

use serde_json::{Value, json};
use twinkeep_proto::v1::{KeySpec, KeyUsage};

use crate::groups::Company;
use crate::node::{Json, OTHER};

/// Returns all entries as `INSTANCE/ID`, sorted, from pages of one entry.
async fn usable(node: &Json, caller: &str, secrets: bool) -> Vec<String> {
    let (mut request, mut all) = (json!({"secrets": secrets, "pageSize": 1}), Vec::new());
    loop {
        let page = node.ok(caller, "ListUsableResources", request.clone()).await;
        let name =
            |one: &Value| ["instanceName", "id"].map(|at| one[at].as_str().unwrap()).join("/");
        all.extend(page["resources"].as_array().into_iter().flatten().map(name));
        match page["nextPageToken"].as_str().unwrap_or_default() {
            "" => break,
            token => request["pageToken"] = token.into(),
        }
    }
    all.sort();
    all
}

#[tokio::test]
async fn engineer_gets_what_its_groups_can_use_in_each_instance_and_nothing_else() {
    let company = Company::start().await;
    let node = &company.node;
    let key = async || node.key(KeySpec::Aes256).await.key_id;
    let (open, denied, disabled) = (key().await, key().await, key().await);
    let in_other = async || node.key_in(OTHER, KeySpec::Aes256, KeyUsage::default()).await.key_id;
    let (granted, _foreign) = (in_other().await, in_other().await);
    node.disable(&disabled).await;
    for name in ["team/a", "team/b"] {
        let secret = json!({"instanceId": "other", "name": name, "value": "eA=="});
        node.ok("owner", "CreateSecret", secret).await;
    }
    company.grant("admin", "group:sso:pay", "KEY_USER", "main").await;
    let grants = json!([{"role": "ROLE_KEY_USER", "keyId": granted}]);
    node.ok("admin", "GrantRoles", json!({"caller": "group:sso:data", "grants": grants})).await;
    node.template("group:sso:data", "other", "secret-reader", &["secret/team/*"]).await;
    let actions = ["Encrypt", "Decrypt", "GenerateDataKey"];
    let deny = json!([{"Effect": "Deny", "Action": actions, "Resource": format!("key/{denied}")}]);
    node.policy(json!({"caller": "group:sso:pay", "name": "p", "instanceId": "main"}), deny).await;

    let both = company.member(&["pay", "data"]);
    let db = node.ok("owner", "DescribeSecret", json!({"instanceId": "main", "name": "db"})).await;
    let default = db["secret"]["keyId"].as_str().unwrap();
    let mut keys = [format!("main/{open}"), format!("main/{default}"), format!("other/{granted}")];
    keys.sort();
    assert_eq!(usable(node, &both, false).await, keys);
    assert_eq!(usable(node, &both, true).await, ["other/team/a", "other/team/b"]);
    let one = company.member(&["pay"]);
    assert_eq!(usable(node, &one, false).await, keys[..2]);
    for caller in [one.as_str(), "auditor", "stranger"] {
        assert_eq!(usable(node, caller, true).await, [""; 0]);
    }
    assert_eq!(usable(node, "auditor", false).await, [""; 0]);
    let wrong = json!({"pageToken": "nowhere"});
    node.fails(&both, "ListUsableResources", wrong, "INVALID_FIELD", "page_token").await;
}

#[tokio::test]
async fn policy_that_hides_names_keeps_them_hidden() {
    let company = Company::start().await;
    let node = &company.node;
    let allow = json!([{"Effect": "Allow", "Action": "GetSecretValue", "Resource": "*"}]);
    node.policy(json!({"caller": "blind", "name": "p", "instanceId": "main"}), allow).await;
    assert_eq!(usable(node, "blind", true).await, [""; 0]);
    node.template("app", "main", "secret-reader", &[]).await;
    assert_eq!(usable(node, "app", true).await, ["main/db"]);
    company.deny("app", "main", "kms:ListSecrets").await;
    assert_eq!(usable(node, "app", true).await, [""; 0]);
}
