//! Changes of tags and aliases cannot widen the access of the caller that makes them.

use serde_json::{Value, json};
use twinkeep_core::access::{Class, Grant, Permission, Role, Scope};
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, MAIN, on_instance, on_key};

const DENIED: &str = "PERMISSION_DENIED";
const GAIN: &str = "widen your own access";

fn env(value: &str) -> Value {
    json!([{"key": "env", "value": value}])
}

fn deny_in_prod(action: &str) -> Value {
    json!({
        "Effect": "Deny",
        "Action": action,
        "Resource": "*",
        "Condition": {"StringEquals": {"kms:tag/env": "prod"}},
    })
}

fn of_eve(instance: &str) -> Value {
    json!({"caller": "eve", "name": "p", "instanceId": instance})
}

async fn prod_key(node: &Json) -> String {
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok("key-admin", "TagKey", json!({"keyId": key, "tags": env("prod")})).await;
    key
}

#[tokio::test]
async fn no_deny_is_escaped_by_changing_a_tag_or_alias() {
    let node = Json::start().await;
    let (key, other) = (prod_key(&node).await, node.key(KeySpec::Aes256).await.key_id);
    let alias = "main/alias/prod";
    node.ok("key-admin", "CreateAlias", json!({"alias": alias, "keyId": key})).await;
    node.bind("eve", &[on_instance(Role::KeyAdmin, MAIN)]);
    node.template("eve", "main", "secret-admin", &[]).await;
    let secret = json!({"name": "db", "instanceId": "main", "value": "eA==", "tags": env("prod")});
    node.ok("eve", "CreateSecret", secret).await;

    for permission in Permission::ALL.iter().filter(|one| one.class().has_resource()) {
        let (action, mut statements) = (permission.action(), Vec::new());
        if ["CreateKey", "BeginImport", "CreateSecret"].contains(&action.as_str()) {
            continue;
        }
        statements.push(deny_in_prod(&action));
        let changes = if permission.class() == Class::Key {
            statements.push(json!({"Effect": "Deny", "Action": action, "Resource": "alias/prod"}));
            vec![
                ("UntagKey", json!({"keyId": key, "tagKeys": ["env"]})),
                ("TagKey", json!({"keyId": key, "tags": env("dev")})),
                ("DeleteAlias", json!({"alias": alias})),
                ("UpdateAlias", json!({"alias": alias, "keyId": other})),
            ]
        } else {
            vec![
                (
                    "UpdateSecret",
                    json!({"name": "db", "instanceId": "main", "removeTagKeys": ["env"]}),
                ),
                ("UpdateSecret", json!({"name": "db", "instanceId": "main", "tags": env("dev")})),
            ]
        };
        node.policy(of_eve("main"), json!(statements)).await;
        for (rpc, body) in changes {
            // The Deny may be of this very call.
            let words = if rpc == action { "a policy denies" } else { GAIN };
            node.fails("eve", rpc, body, DENIED, words).await;
        }
    }

    // Changes that lift no Deny on an existing key or secret are allowed.
    node.policy(of_eve("main"), json!([deny_in_prod("DisableKey"), deny_in_prod("CreateSecret")]))
        .await;
    node.ok("eve", "TagKey", json!({"keyId": key, "tags": [{"key": "team", "value": "a"}]})).await;
    node.ok("eve", "TagKey", json!({"keyId": other, "tags": env("prod")})).await;
    node.ok("eve", "UpdateSecret", json!({"name": "db", "instanceId": "main", "tags": env("dev")}))
        .await;
}

#[tokio::test]
async fn admin_escapes_only_policies_that_it_can_replace() {
    let no_policies = json!({"Effect": "Deny", "Action": "PutPolicy", "Resource": "*"});
    // Where eve is an admin, the scope of the Deny, and whether she may set policies.
    for (admin_of, instance, may_put, expected) in [
        ("instance", "", true, DENIED),
        ("instance", "main", true, "OK"),
        ("instance", "main", false, DENIED),
        ("key", "main", true, DENIED),
        ("cluster", "", true, "OK"),
        ("cluster", "", false, DENIED),
    ] {
        let node = Json::start().await;
        let key = prod_key(&node).await;
        let admin = match admin_of {
            "key" => on_key(Role::Admin, &key),
            "instance" => on_instance(Role::Admin, MAIN),
            _ => Grant { role: Role::Admin, scope: Scope::Cluster },
        };
        node.bind("eve", &[admin]);
        node.policy(of_eve(instance), json!([deny_in_prod("Decrypt")])).await;
        if !may_put {
            node.policy(json!({"caller": "eve", "name": "q"}), json!([no_policies])).await;
        }
        let grants = json!([{"role": "ROLE_KEY_ADMIN", "keyId": key}]);
        node.ok("eve", "GrantRoles", json!({"caller": "eve", "grants": grants})).await;
        let reason =
            node.reason("eve", "UntagKey", json!({"keyId": key, "tagKeys": ["env"]})).await;
        assert_eq!(reason, expected, "admin of the {admin_of}, `{instance}`, {may_put}");
    }
}
