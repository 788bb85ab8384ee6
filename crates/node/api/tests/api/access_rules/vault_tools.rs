//! `vault token capabilities`, `vault kv enable-versioning` and `sys/tools/hash`.

use twinkeep_core::access::Role;

use super::vault_acl::rules;
use super::*;
use crate::node::{MAIN, on_instance};
use crate::vault::Vault;

async fn capabilities(client: &Vault, path: &str) -> Value {
    let (status, mut reply) =
        client.send("POST", "sys/capabilities-self", json!({"path": path})).await;
    assert_eq!((status, &reply["data"][path]), (200, &reply["data"]["capabilities"]), "{reply}");
    reply["data"][path].take()
}

#[tokio::test]
async fn capabilities_follow_path_rules_roles_and_denies() {
    let node = &Json::start().await;
    create_key(node, "main", "alias/orders").await;
    let paths = json!({
        "secret/data/*": ["read", "update"], "secret/data/root": "deny",
        "secret/metadata/a/": "list",
    });
    let deny = statement("Deny", "PutSecretValue", "secret/frozen");
    attach(node, "job", &[rules("Vault:kv:secret", paths), deny]).await;
    node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
    let (job, app) = (Vault::sign_in(node, "job").await, Vault::sign_in(node, "app").await);
    for (client, path, expected) in [
        (&job, "secret/data/db", json!(["read", "update"])),
        (&job, "secret/data/frozen", json!(["read"])),
        (&job, "secret/data/root", json!(["deny"])),
        (&job, "secret/metadata/a/", json!(["list"])),
        (&job, "secret/metadata/", json!(["deny"])),
        (&job, "transit/encrypt/orders", json!(["deny"])),
        (&app, "transit/encrypt/orders", json!(["update"])),
        (&app, "transit/keys/orders/rotate", json!(["deny"])),
        (&app, "secret/data/db", json!(["deny"])),
    ] {
        assert_eq!(capabilities(client, path).await, expected, "{path}");
    }
    for paths in [json!([]), json!(["sys/mounts"]), json!(vec!["secret/data/a"; 65])] {
        let (status, _) = job.send("POST", "sys/capabilities-self", json!({"paths": paths})).await;
        assert_eq!(status, 400, "{paths}");
    }
}

#[tokio::test]
async fn upgraded_mount_keeps_versions_and_rules_on_the_whole_mount() {
    let node = &Json::start().await;
    node.bind("ann", &[on_instance(Role::Admin, MAIN)]);
    let ann = Vault::sign_in(node, "ann").await;
    assert_eq!(ann.send("POST", "sys/mounts/kv", json!({"type": "kv"})).await.0, 204);
    let all = ["create", "read", "update"];
    attach(node, "job", &[rules("Vault:kv1:kv", json!({"kv/*": all}))]).await;
    attach(node, "dev", &[rules("Vault:kv1:kv", json!({"kv/*": all, "kv/db": "deny"}))]).await;
    let (job, dev) = (Vault::sign_in(node, "job").await, Vault::sign_in(node, "dev").await);
    assert_eq!(job.send("POST", "kv/db", json!({"a": "old"})).await.0, 204);

    let upgrade = json!({"options": {"version": "2"}});
    assert_eq!(ann.send("POST", "sys/mounts/kv/tune", upgrade).await.0, 204);
    assert_eq!(job.send("POST", "kv/data/db", json!({"data": {"a": "new"}})).await.0, 200);
    let (_, first) = job.send("GET", "kv/data/db?version=1", json!({})).await;
    assert_eq!(first["data"]["data"], json!({"a": "old"}), "{first}");
    assert_eq!(dev.send("GET", "kv/data/db", json!({})).await.0, 403);

    let question = json!({"caller": "job", "action": "DescribeSecret", "secretName": "@kv/db"});
    assert_eq!(node.ok("admin", "ExplainAccess", question).await["allowed"], true);
}

#[tokio::test]
async fn hash_tool_returns_the_digest() {
    let node = &Json::start().await;
    node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
    let app = Vault::sign_in(node, "app").await;
    // The digests of "abc" in FIPS 180-4's examples.
    for (path, body, sum) in [
        ("", json!({}), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
        ("/sha2-224", json!({"format": "base64"}), "Iwl9IjQF2CKGQqR3vaJVsyqtvOS9oLP342ydpw=="),
    ] {
        let mut body = body;
        body["input"] = "YWJj".into();
        let (_, reply) = app.send("POST", &format!("sys/tools/hash{path}"), body).await;
        assert_eq!(reply["data"]["sum"], sum, "{reply}");
    }
    assert_eq!(app.send("POST", "sys/tools/hash/md5", json!({"input": "YWJj"})).await.0, 400);
}
