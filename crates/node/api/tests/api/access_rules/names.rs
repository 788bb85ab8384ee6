//! A Deny follows the name.

use twinkeep_core::access::Role;

use super::*;
use crate::node::{MAIN, on_instance};
use crate::vault::Vault;

const CARDS: &str = "alias/prod-cards";

/// Lets `dev` manage and use all keys, except for these actions on `alias/prod-*`.
async fn deny(node: &Json, actions: &str) {
    node.bind("dev", &[Role::KeyAdmin, Role::KeyUser].map(|role| on_instance(role, MAIN)));
    attach(node, "dev", &[statement("Deny", actions, "alias/prod-*")]).await;
}

#[tokio::test]
async fn deleted_transit_key_stays_denied() {
    let node = &Json::start().await;
    deny(node, "*").await;
    node.bind("bob", &[on_instance(Role::KeyAdmin, MAIN)]);
    let (bob, key) = (Vault::sign_in(node, "bob").await, create_key(node, "main", CARDS).await);
    let ciphertext = encrypt(node, &key).await;
    assert_eq!(bob.send("DELETE", "transit/keys/prod-cards", json!({})).await.0, 204);
    assert_eq!(node.reason("dev", "CancelKeyDeletion", json!({"keyId": key})).await, DENIED);
    node.call("bob", "CancelKeyDeletion", json!({"keyId": key})).await;
    assert_eq!(node.reason("dev", "Decrypt", ciphertext).await, DENIED);
}

#[tokio::test]
async fn moved_alias_leaves_its_denies_but_no_allow_until_another_caller_forgets_it() {
    let node = &Json::start().await;
    deny(node, "Decrypt").await;
    node.template("app", "main", "decrypt-only", &[CARDS]).await;
    let (old, new) = (create_key(node, "main", CARDS).await, create_key(node, "main", "").await);
    let (ciphertext, named) = (encrypt(node, &old).await, json!({"alias": CARDS, "keyId": old}));
    for key in [&new, &old, &new] {
        node.ok("key-admin", "UpdateAlias", json!({"alias": CARDS, "keyId": key})).await;
    }
    for caller in ["dev", "app"] {
        assert_eq!(node.reason(caller, "Decrypt", ciphertext.clone()).await, DENIED);
    }
    assert_eq!(
        node.ok("dev", "DescribeKey", json!({"keyId": old})).await["key"]["formerAliases"],
        json!([CARDS])
    );
    node.fails("dev", "ForgetAlias", named.clone(), DENIED, "your own access").await;
    node.ok("dev", "CreateAlias", json!({"alias": "alias/filler", "keyId": old})).await;
    node.fails("dev", "DeleteAlias", json!({"alias": "alias/filler"}), DENIED, "your own access")
        .await;
    node.ok("key-admin", "ForgetAlias", named.clone()).await;
    node.ok("dev", "Decrypt", ciphertext).await;
    node.fails("key-admin", "ForgetAlias", named, "NOT_FOUND", "not a former alias").await;
}

#[tokio::test]
async fn denied_name_cannot_be_created() {
    let node = &Json::start().await;
    deny(node, "*").await;
    assert_eq!(node.reason("dev", "CreateKey", new_key("main", "alias/prod-a")).await, DENIED);
    let key = &node.ok("dev", "CreateKey", new_key("main", "alias/own")).await["key"]["keyId"];
    assert_eq!(
        node.reason("dev", "CreateAlias", json!({"alias": "alias/prod-b", "keyId": key})).await,
        DENIED
    );
    let dev = Vault::sign_in(node, "dev").await;
    let plaintext = json!({"plaintext": "aGk="});
    for (path, body) in [("transit/keys/prod-c", json!({})), ("transit/encrypt/prod-d", plaintext)]
    {
        let (status, _) = dev.send("POST", path, body).await;
        assert_eq!(status, 403, "{path}");
    }
    let listed = node.ok("key-admin", "ListAliases", json!({"instanceId": "main"})).await;
    assert_eq!(listed["aliases"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn caller_that_is_denied_decryption_cannot_name_its_own_material() {
    let node = &Json::start().await;
    deny(node, "Decrypt").await;
    let mut empty = new_key("main", "alias/prod-a");
    empty["awaitImport"] = true.into();
    node.ok("dev", "CreateKey", empty).await;
    for (rpc, body) in [
        ("ImportKey", with_material(node, json!({"keyId": "alias/prod-a"})).await),
        ("ImportKey", with_material(node, new_key("main", "alias/prod-b")).await),
        ("CreateAlias", json!({"alias": CARDS, "keyId": import_key(node).await})),
    ] {
        assert_eq!(node.reason("dev", rpc, body).await, DENIED, "{rpc}");
    }
}

#[tokio::test]
async fn allow_on_aliases_creates_no_key() {
    let node = &Json::start().await;
    attach(node, "app", &[statement("Allow", "*", "alias/*")]).await;
    assert_eq!(node.reason("app", "CreateKey", new_key("main", CARDS)).await, DENIED);
}

#[tokio::test]
async fn transit_admin_manages_its_transit_keys_and_nothing_else() {
    let node = &Json::start().await;
    node.template("ops", "main", "transit-admin", &["transit/shop-*"]).await;
    node.template("app", "main", "secret-admin", &[]).await;
    let secret = node.ok("app", "CreateSecret", json!({"name": "shop/db", "value": "eA=="})).await;
    let (ops, native) =
        (Vault::sign_in(node, "ops").await, create_key(node, "main", "alias/shop-native").await);
    let body = |method, path: &str| match (method, path.rsplit('/').next()) {
        (_, Some("config")) => json!({
            "deletion_allowed": true,
            "min_decryption_version": 2,
            "auto_rotate_period": "720h",
        }),
        _ if path.contains("/encrypt/") => json!({"plaintext": "aGk="}),
        ("POST", Some(last)) if last != "rotate" => json!({"auto_rotate_period": "720h"}),
        _ => json!({}),
    };
    for (method, path, status) in [
        ("GET", "transit/keys/shop-a", 404),
        ("POST", "transit/keys/shop-a", 200),
        ("POST", "transit/keys/shop-a/rotate", 200),
        ("POST", "transit/keys/shop-a/config", 200),
        ("POST", "transit/encrypt/shop-a", 403),
        ("DELETE", "transit/keys/shop-a", 204),
        ("POST", "transit/keys/shop-a", 200),
        ("POST", "transit/keys/other", 403),
        ("POST", "transit/keys/shop-native", 403),
        ("LIST", "secret/metadata/shop", 403),
    ] {
        let response = ops.send(method, path, body(method, path)).await;
        assert_eq!(response.0, status, "{method} {path}: {}", response.1);
    }
    assert_eq!(
        ops.send("LIST", "transit/keys", json!({})).await.1["data"]["keys"],
        json!(["shop-a"])
    );
    for (rpc, body) in [
        (
            "ScheduleKeyDeletion",
            json!({"keyId": secret["secret"]["keyId"], "pendingWindowDays": 7}),
        ),
        ("RotateKey", json!({"keyId": native})),
        ("CreateKey", new_key("main", "alias/shop-b")),
        ("CreateAlias", json!({"alias": "alias/shop-b", "keyId": "alias/shop-a"})),
        ("DeleteAlias", json!({"alias": "alias/shop-a"})),
    ] {
        assert_eq!(node.reason("ops", rpc, body).await, DENIED, "{rpc}");
    }
    let broad =
        json!({"target": {"caller": "ops"}, "template": "transit-admin", "resources": ["*"]});
    node.fails("admin", "PutPolicy", broad, "INVALID_FIELD", "transit/PATTERN").await;
}

#[tokio::test]
async fn caller_that_can_redirect_an_alias_is_listed_as_able_to_gain_access() {
    let node = &Json::start().await;
    deny(node, "*").await;
    let listed = node
        .ok("admin", "ListResourceAccess", json!({"keyId": create_key(node, "main", CARDS).await}))
        .await;
    let gains = listed["callers"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|one| one.to_string().contains("ACCESS_KIND_GRANT"));
    assert_eq!(gains.map(|one| &one["caller"]).collect::<Vec<_>>(), ["admin", "key-admin"]);
}

#[tokio::test]
async fn deny_on_all_keys_also_keeps_known_material_unnamed() {
    let node = &Json::start().await;
    node.bind("dev", &[on_instance(Role::KeyAdmin, MAIN)]);
    attach(node, "dev", &[statement("Deny", "Decrypt", "*")]).await;
    let request = with_material(node, new_key("main", CARDS)).await;
    assert_eq!(node.reason("dev", "ImportKey", request).await, DENIED);
}

#[tokio::test]
async fn caller_that_is_denied_only_decryption_deletes_a_transit_key_and_stays_denied() {
    let node = &Json::start().await;
    deny(node, "Decrypt").await;
    let (dev, key) = (Vault::sign_in(node, "dev").await, create_key(node, "main", CARDS).await);
    let ciphertext = encrypt(node, &key).await;
    assert_eq!(dev.send("DELETE", "transit/keys/prod-cards", json!({})).await.0, 204);
    node.ok("dev", "CancelKeyDeletion", json!({"keyId": key})).await;
    assert_eq!(node.reason("dev", "Decrypt", ciphertext).await, DENIED);
}
