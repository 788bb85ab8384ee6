//! A request whose result does not hold afterwards fails, or says so in its response.

use http::Request;
use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::NodeId;
use twinkeep_pipeline::ports::Laggard;
use twinkeep_proto::v1::KeySpec;

use crate::front_ends::Site;
use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, OTHER, base64, on_instance};
use crate::vault::Vault;

/// Returns the warnings of a response, one on each line.
fn warnings(response: &Value) -> String {
    let all = response["warnings"].as_array().into_iter().flatten();
    all.map(|one| one.as_str().unwrap()).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn assert_warns(response: &Value, words: &str) {
    assert!(warnings(response).contains(words), "no warning with `{words}`: {response}");
}

/// The node was cut off a moment ago.
fn cut_off_a_node(node: &Json) {
    node.control.set_laggards(vec![Laggard::silent(NodeId::FIRST, 2_000)]);
}

/// Returns a Vault client that owns `main`. `secret/db` has version 1, and a destroyed version 2.
async fn vault(node: &Json) -> Vault {
    node.bind("ann", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    node.template("ann", "main", "secret-admin", &[]).await;
    let ann = Vault::sign_in(node, "ann").await;
    for _ in 0..2 {
        assert_eq!(ann.send("PUT", "secret/data/db", json!({"data": {"a": 1}})).await.0, 200);
    }
    assert_eq!(ann.send("PUT", "secret/destroy/db", json!({"versions": [2]})).await.0, 204);
    ann
}

async fn aws(site: &Site, action: &str, body: Value) -> Value {
    let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
    site.send_sigv4(request, "us-east-1/kms", &body).await
}

fn key_user(caller: &str, mut scope: Value) -> Value {
    scope["role"] = "ROLE_KEY_USER".into();
    json!({"caller": caller, "grants": [scope]})
}

#[tokio::test]
async fn revoking_a_role_that_was_not_held_warns_but_a_retry_does_not() {
    let node = Json::start().await;
    let main = || json!({"instanceId": "main"});
    node.ok("admin", "GrantRoles", key_user("billing", main())).await;
    for _ in 0..2 {
        let mistyped = node.ok("admin", "RevokeRoles", key_user("biling", main())).await;
        assert_warns(&mistyped, &format!("biling did not have KEY_USER on {MAIN}"));
    }
    let mut request = key_user("billing", main());
    request["idempotencyToken"] = base64([1; 16]).into();
    for _ in 0..2 {
        assert_eq!(warnings(&node.ok("admin", "RevokeRoles", request.clone()).await), "");
    }
}

#[tokio::test]
async fn revoking_a_role_warns_of_the_grants_that_leave_it_in_that_scope() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let (on_key, on_main) = (json!({"keyId": key}), json!({"instanceId": "main"}));
    for (revoked, kept, expected) in [
        (&on_key, &on_main, format!("billing still has KEY_USER on {MAIN}")),
        (&on_main, &on_key, format!("billing still has KEY_USER on {key}")),
        (&on_main, &json!({}), "billing still has KEY_USER on the cluster".to_owned()),
        (&on_key, &json!({"instanceId": "other"}), String::new()),
    ] {
        for scope in [revoked, kept] {
            node.ok("admin", "GrantRoles", key_user("billing", scope.clone())).await;
        }
        let response = node.ok("admin", "RevokeRoles", key_user("billing", revoked.clone())).await;
        assert_eq!(warnings(&response), expected);
        node.ok("admin", "RevokeRoles", key_user("billing", kept.clone())).await;
    }

    // An instance's admin does not see cluster-wide grants.
    node.bind("olga", &[on_instance(Role::Admin, OTHER)]);
    let on_other = key_user("billing", json!({"instanceId": "other"}));
    node.ok("admin", "GrantRoles", key_user("billing", json!({}))).await;
    node.ok("admin", "GrantRoles", on_other.clone()).await;
    assert_eq!(warnings(&node.ok("olga", "RevokeRoles", on_other).await), "");
}

#[tokio::test]
async fn revoking_an_unknown_serial_number_warns() {
    let node = Json::start().await;
    for _ in 0..2 {
        let revoke = json!({"serial": "4f".repeat(16), "unrecorded": true});
        let response = node.ok("admin", "RevokeCertificate", revoke).await;
        assert_warns(&response, "no certificate with this serial number");
    }
}

#[tokio::test]
async fn deleting_an_issuer_warns_if_another_accepts_its_jwts() {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    for name in ["corp", "copy"] {
        let mut request = with_keys(json!([signer.jwk()]));
        request["issuer"]["name"] = name.into();
        node.ok("admin", "PutJwtIssuer", request).await;
    }
    let (first, jwt) = (json!({"name": "corp"}), signer.bearer(json!({})));
    let deleted = node.ok("admin", "DeleteJwtIssuer", first).await;
    node.ok(&jwt, "GetCallerIdentity", json!({})).await;
    assert_warns(&deleted, "issuer copy");
    assert_eq!(warnings(&node.ok("admin", "DeleteJwtIssuer", json!({"name": "copy"})).await), "");
}

#[tokio::test]
async fn request_cannot_both_allow_and_refuse_a_vpc() {
    let node = Json::start().await;
    let enable = json!({"instanceId": "main", "vpc": "vpc-1", "vswitches": ["vsw-a"]});
    node.ok("admin", "EnableInstance", enable).await;
    node.ok("admin", "CreateVpc", json!({"vpc": "lab", "cidrs": ["172.31.0.0/16"]})).await;
    let both = json!({"instanceId": "main", "associateVpcs": ["lab"], "dissociateVpcs": ["lab"]});
    node.fails("admin", "UpdateInstance", both, "INVALID_FIELD", "lab").await;
}

#[tokio::test]
async fn request_cannot_both_allow_and_disallow_an_instance() {
    let node = Json::start().await;
    let endpoints = ["a", "b"].map(|zone| json!({"zone": zone, "endpoint": "a.invalid"}));
    node.ok("admin", "CreateEndpointService", json!({"name": "s", "endpoints": endpoints})).await;
    let both =
        json!({"name": "s", "allowInstances": ["main"], "disallowInstances": [MAIN.to_string()]});
    node.fails("admin", "UpdateEndpointService", both, "INVALID_FIELD", "allow_instances").await;
}

#[tokio::test]
async fn destroyed_version_is_not_reported_as_undeleted() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    assert_eq!(ann.send("PUT", "secret/delete/db", json!({"versions": [1]})).await.0, 204);
    let by_id = json!({"name": "db", "versionIds": ["v1", "v2"]});
    node.fails("ann", "UndeleteSecretVersions", by_id, "NOT_FOUND", "v2 of secret db").await;
    assert_eq!(ann.send("GET", "secret/data/db?version=1", json!({})).await.0, 404);

    let by_number = json!({"name": "db", "numbers": [1, 2, 9]});
    let response = node.ok("ann", "UndeleteSecretVersions", by_number).await;
    assert_warns(&response, "not undeleted: 2, 9");
    assert_eq!(ann.send("GET", "secret/data/db?version=1", json!({})).await.0, 200);
}

#[tokio::test]
async fn vault_undelete_fails_if_a_version_stays_unreadable() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    let undelete = async |name: &str, versions: Value| {
        ann.send("PUT", &format!("secret/undelete/{name}"), json!({"versions": versions})).await
    };
    assert_eq!(ann.send("PUT", "secret/delete/db", json!({"versions": [1]})).await.0, 204);
    for (name, expected, words) in [("db", 400, "not undeleted: 2"), ("none", 404, "not exist")] {
        let (status, response) = undelete(name, json!([1, 2])).await;
        assert_eq!(status, expected, "{response}");
        assert!(response["errors"][0].as_str().unwrap().contains(words), "{response}");
    }
    assert_eq!(ann.send("GET", "secret/data/db?version=1", json!({})).await.0, 200);
    assert_eq!(undelete("db", json!([1])).await, (204, Value::Null));
}

#[tokio::test(start_paused = true)]
async fn vault_deletions_and_their_repeats_fail_until_they_are_in_force() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    ann.send("PUT", "transit/keys/k", json!({})).await;
    ann.send("PUT", "transit/keys/k/config", json!({"deletion_allowed": true})).await;
    ann.send("PUT", "sys/mounts/team", json!({"type": "kv"})).await;
    cut_off_a_node(&node);
    for (method, path) in [
        ("DELETE", "secret/data/db"),
        ("PUT", "secret/delete/db"),
        ("PUT", "secret/destroy/db"),
        ("DELETE", "secret/metadata/db"),
        ("DELETE", "transit/keys/k"),
        ("DELETE", "sys/mounts/team"),
    ] {
        for _ in 0..2 {
            let (status, response) = ann.send(method, path, json!({"versions": [1]})).await;
            let says_why = response.to_string().contains("in force yet");
            assert!(status == 503 && says_why, "{path}: {status} {response}");
        }
    }
    assert_eq!(ann.send("PUT", "auth/token/revoke-self", json!({})).await.0, 503);
}

#[tokio::test]
async fn vault_write_refuses_settings_that_would_have_no_effect() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    let kv = |config: Value| json!({"type": "kv-v2", "local": false, "config": config});
    for (path, body, words) in [
        ("secret/metadata/db", json!({"max_version": 3}), "[max_version]"),
        ("secret/config", json!({"cas_require": true}), "[cas_require]"),
        ("sys/mounts/a", kv(json!({"default_lease_ttl": "1h"})), "[default_lease_ttl]"),
        ("sys/mounts/b", kv(json!({"max_lease_ttl": "1h"})), "[max_lease_ttl]"),
        ("sys/mounts/secret/tune", json!({"options": {"max_versions": "3"}}), "[max_versions]"),
        ("secret/metadata/db", json!({"max_versions": 3, "metadata_cas": 0}), "metadata_cas"),
        ("sys/mounts/d", json!({"type": "kv", "options": {"type": "kv-v2"}}), "options.type"),
        ("transit/encrypt/k", json!({"associated_data": "eA==", "batch_input": [{}]}), "each item"),
    ] {
        let (status, response) = ann.send("PUT", path, body).await;
        assert!(status == 400 && response.to_string().contains(words), "{path}: {response}");
    }
    // Clients send every setting, with its default.
    let defaults = json!({"max_lease_ttl": "0s", "force_no_cache": false, "options": null});
    assert_eq!(ann.send("PUT", "sys/mounts/c", kv(defaults)).await, (204, Value::Null));
}

#[tokio::test]
async fn vault_accepts_the_examples_of_its_terraform_provider() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    let (v1, v2) =
        (json!({"version": "1", "type": "kv-v1"}), json!({"version": "2", "type": "kv-v2"}));
    let transit = json!({"convergent_encryption": "false"});
    for (path, body) in [
        ("sys/mounts/one", json!({"type": "kv", "options": v1})),
        ("sys/mounts/two", json!({"type": "kv-v2", "options": v2})),
        ("sys/mounts/two/tune", json!({"options": v2})),
        ("sys/mounts/keys", json!({"type": "transit", "options": transit})),
        ("secret/data/db", json!({"data": {"a": "b"}, "cas": 7, "options": {}})),
    ] {
        let (status, response) = ann.send("PUT", path, body).await;
        assert!(status < 300, "{path}: {response}");
    }
}

#[tokio::test]
async fn vault_duration_under_a_second_is_not_unlimited() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    ann.send("PUT", "secret/metadata/db", json!({"delete_version_after": "500ms"})).await;
    let metadata = ann.send("GET", "secret/metadata/db", json!({})).await.1;
    assert_eq!(metadata["data"]["delete_version_after"], "1s");
}

#[tokio::test]
async fn vault_refuses_to_destroy_an_unknown_secret_id() {
    let node = Json::start().await;
    let ann = vault(&node).await;
    let name = json!({"instanceId": "main", "mount": "approle", "name": "web"});
    let role = json!({"role": {"name": name, "caller": "web", "appRole": {}}});
    node.ok("admin", "PutLoginRole", role).await;
    let created = node.ok("admin", "CreateSecretId", json!({"role": name})).await;
    let (path, body) =
        ("auth/approle/role/web/secret-id/destroy", json!({"secret_id": created["secretId"]}));
    assert_eq!(ann.send("PUT", path, body.clone()).await.0, 204);
    assert_eq!(ann.send("PUT", path, body).await.0, 404);
}

#[tokio::test(start_paused = true)]
async fn aws_revocations_fail_during_a_long_grace_period() {
    let site = Site::start("app").await;
    site.node.bind("app", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    let created = aws(&site, "CreateKey", json!({"Origin": "EXTERNAL"})).await;
    let empty = json!({"KeyId": created["KeyMetadata"]["KeyId"]});
    let key = json!({"KeyId": site.node.key(KeySpec::Aes256).await.aws_arn});
    let mut policy = key.clone();
    policy["Policy"] = aws(&site, "GetKeyPolicy", key.clone()).await["Policy"].take();
    assert_eq!(aws(&site, "DisableKey", key.clone()).await, json!({}));
    // A first policy only adds access, so the next one must be a replacement.
    assert_eq!(aws(&site, "PutKeyPolicy", policy.clone()).await, json!({}));
    let hour = json!({"instanceId": "main", "whenStale": {"graceS": 3600}});
    site.node.ok("admin", "SetInstanceGracePeriod", hour).await;
    cut_off_a_node(&site.node);
    for (action, body) in [
        ("DisableKey", &key),
        ("PutKeyPolicy", &policy),
        ("ScheduleKeyDeletion", &key),
        ("DeleteImportedKeyMaterial", &empty),
    ] {
        let response = aws(&site, action, body.clone()).await;
        assert!(response.to_string().contains("the change is stored"), "{action}: {response}");
    }
}

#[tokio::test]
async fn aws_reports_too_many_tags_as_a_tag_error() {
    let site = Site::start("app").await;
    site.node.bind("app", &[on_instance(Role::KeyAdmin, MAIN)]);
    let tags: Value = (0..51).map(|n| json!({"TagKey": format!("t{n}"), "TagValue": ""})).collect();
    assert_eq!(aws(&site, "CreateKey", json!({"Tags": tags})).await["__type"], "TagException");
}

#[tokio::test]
async fn only_vault_and_the_native_api_encrypt_a_data_key_with_an_rsa_transit_key() {
    let site = Site::start("app").await;
    site.node.bind("app", &[Role::KeyAdmin, Role::KeyUser].map(|role| on_instance(role, MAIN)));
    let vault = Vault::sign_in(&site.node, "app").await;
    vault.send("PUT", "transit/keys/k", json!({"type": "rsa-2048"})).await;
    assert_eq!(vault.send("PUT", "transit/datakey/wrapped/k", json!({})).await.0, 200);
    let named = json!({"keyId": "alias/k"});
    let native = site.node.ok("app", "GenerateDataKey", named).await;
    let key = native["keyId"].as_str().unwrap();
    for action in ["GenerateDataKey", "GenerateDataKeyWithoutPlaintext"] {
        let request = json!({"KeyId": "alias/k", "NumberOfBytes": 32});
        let refused = aws(&site, action, request).await;
        assert_eq!(refused["__type"], "InvalidKeyUsageException", "{refused}");
        let refused = site.openapi(action, &[("KeyId", key)]).await;
        assert!(refused["Message"].to_string().contains("SYMMETRIC_DEFAULT"), "{refused}");
    }
}
