//! How far a `deny` in Vault's path rules reaches, and what is reported about rules.

use super::vault_acl::rules;
use super::*;
use crate::vault::Vault;

const KV: &str = "Vault:kv:secret";
const TRANSIT: &str = "Vault:transit:transit";

async fn with_secrets(node: &Json, names: &[&str]) {
    node.template("app", "main", "secret-admin", &[]).await;
    for name in names {
        node.ok("app", "CreateSecret", json!({"name": name, "value": base64("{}")})).await;
    }
}

async fn signing_key(node: &Json, alias: &str) -> Value {
    let key = json!({"instanceId": "main", "spec": "KEY_SPEC_EC_P256", "setup": {"alias": alias}});
    node.ok("key-admin", "CreateKey", key).await["key"]["keyId"].take()
}

async fn explain(node: &Json, action: &str, mut question: Value) -> (bool, String) {
    (question["caller"], question["action"]) = ("job".into(), action.into());
    let verdict = node.ok("admin", "ExplainAccess", question).await;
    (verdict["allowed"] == true, verdict["explanation"].as_str().unwrap().to_owned())
}

/// Returns the entry of `who-can` that gives `job` an action.
async fn who_can(node: &Json, action: &str, resource: Value) -> Option<Value> {
    let listed = node.ok("admin", "ListResourceAccess", resource).await;
    let job = listed["callers"].as_array()?.iter().find(|one| one["caller"] == "job")?;
    let has_action = |entry: &&Value| entry["actions"].as_array().unwrap().contains(&action.into());
    job["entries"].as_array()?.iter().find(has_action).cloned()
}

fn put(statements: &[Value]) -> Value {
    json!({
        "target": {"caller": "job", "name": "p", "instanceId": "main"},
        "document": json!({"Statement": statements}).to_string(),
    })
}

async fn warnings(node: &Json, statements: &[Value]) -> String {
    node.ok("admin", "PutPolicy", put(statements)).await["warnings"].to_string()
}

#[tokio::test]
async fn deny_on_a_folder_stops_its_list() {
    let node = &Json::start().await;
    with_secrets(node, &["prod/db", "dev/db", "ops/db"]).await;
    let paths = json!({
        "secret/metadata/*": "list", "secret/metadata/prod/*": "deny",
        "secret/metadata/ops/*": "read",
    });
    attach(node, "job", &[rules(KV, paths)]).await;
    let job = Vault::sign_in(node, "job").await;
    for (folder, expected) in [("dev/", 200), ("prod", 403), ("prod/", 403), ("ops//", 403)] {
        let (status, _) = job.send("LIST", &format!("secret/metadata/{folder}"), json!({})).await;
        assert_eq!(status, expected, "{folder}");
    }
    let secret = json!({"secretName": "prod/db"});
    assert!(!explain(node, "ListSecrets", secret.clone()).await.0);
    assert_eq!(who_can(node, "ListSecrets", secret).await, None);
}

#[tokio::test]
async fn deny_on_a_key_stops_the_paths_with_a_hash() {
    let node = &Json::start().await;
    let paths = json!({
        "transit/*": "update", "transit/sign/release": "deny", "transit/verify/release": "deny",
        "transit/sign/cosign": "deny", "transit/sign/cosign/*": "update",
    });
    attach(node, "job", &[rules(TRANSIT, paths)]).await;
    let job = Vault::sign_in(node, "job").await;
    for (name, expected) in [("release", 403), ("nightly", 200), ("cosign", 200)] {
        let key = json!({"keyId": signing_key(node, &format!("alias/{name}")).await});
        for verb in ["sign", "verify"] {
            let body = json!({"input": "eA==", "signature": "vault:v1:MAYCAQECAQE="});
            let (status, reply) =
                job.send("POST", &format!("transit/{verb}/{name}/sha2-256"), body).await;
            assert_eq!(status, expected, "{verb} {name}: {reply}");
        }
        assert_eq!(explain(node, "Sign", key.clone()).await.0, expected == 200, "{name}");
        assert_eq!(who_can(node, "Sign", key).await.is_some(), expected == 200, "{name}");
    }
}

#[tokio::test]
async fn new_alias_does_not_escape_a_deny_on_the_paths_with_a_hash() {
    let node = &Json::start().await;
    let paths = json!({"transit/sign/+/*": "update", "transit/sign/release": "deny"});
    attach(node, "job", &[rules(TRANSIT, paths), statement("Allow", "CreateAlias", "*")]).await;
    let alias = json!({"keyId": signing_key(node, "alias/release").await, "alias": "alias/mine"});
    node.fails("job", "CreateAlias", alias, DENIED, "widen your own access").await;
}

#[tokio::test]
async fn explanations_name_the_only_path_to_an_action() {
    let node = &Json::start().await;
    with_secrets(node, &["db"]).await;
    let key = json!({"keyId": signing_key(node, "alias/release").await});
    let (secret, instance) = (json!({"secretName": "db"}), json!({"instanceId": "main"}));
    let transit = json!({
        "transit/sign/release/*": "update", "transit/keys/ci-*": "update", "transit/keys": "list",
    });
    let kv = json!({"secret/subkeys/*": "read", "secret/metadata/db": "delete"});
    attach(node, "job", &[rules(TRANSIT, transit), rules(KV, kv)]).await;
    for (action, resource, path) in [
        ("Sign", &key, "POST transit/sign/release/sha2-256"),
        ("GetSecretValue", &secret, "GET secret/subkeys/db"),
        ("DeleteSecret", &secret, "DELETE secret/metadata/db"),
        ("CreateKey", &instance, "POST transit/keys/ci-NAME"),
        ("ListAliases", &instance, "LIST transit/keys"),
    ] {
        let (allowed, explanation) = explain(node, action, resource.clone()).await;
        assert!(allowed && explanation.ends_with(path), "{explanation}");
        if *resource != instance {
            let entry = who_can(node, action, resource.clone()).await.unwrap();
            assert!(entry["conditional"] == true && entry.to_string().contains(path), "{entry}");
        }
    }
    assert!(!explain(node, "GenerateMac", key).await.0);
}

#[tokio::test]
async fn rules_without_effect_are_refused_or_reported() {
    let node = &Json::start().await;
    let foreign = rules(KV, json!({"secret/*": "read", "kv/root": "deny"}));
    node.fails("admin", "PutPolicy", put(&[foreign]), "INVALID_FIELD", "kv/root").await;

    let mut edited = rules(KV, json!({"secret/data/*": ["read", "update"]}));
    edited["Action"] = "GetSecretValue".into();
    assert!(warnings(node, &[edited.clone()]).await.contains("kms:PutSecretValue"));
    let stored = node.ok("admin", "ListPolicies", json!({"filter": put(&[])["target"]})).await;
    assert!(stored["warnings"].to_string().contains("kms:PutSecretValue"), "{stored}");
    edited["Action"] = json!(["GetSecretValue", "PutSecretValue"]);
    assert!(!warnings(node, &[edited]).await.contains("Statement"));

    let everywhere = rules(KV, json!({"*": "read", "+/keys/a": "deny"}));
    let transit = rules(TRANSIT, json!({"*": "read"}));
    node.fails("admin", "PutPolicy", put(&[everywhere, transit]), "INVALID_FIELD", "+/keys/a")
        .await;
    let disputed = rules(KV, json!({"secret/*": "read", "secret/metadata/a/*": "list"}));
    assert!(warnings(node, &[disputed]).await.contains("secret/metadata/a/"));
    let outdated = rules("Vault:kv1:secret", json!({"secret/a": "read"}));
    assert!(warnings(node, &[outdated]).await.contains("another engine"));
}

#[tokio::test]
async fn refusal_recommends_no_role_or_template() {
    let node = &Json::start().await;
    attach(node, "job", &[rules(KV, json!({"secret/data/a": "read"}))]).await;
    let job = Vault::sign_in(node, "job").await;
    for (method, path) in [("GET", "secret/data/b"), ("POST", "transit/encrypt/a")] {
        let (status, reply) = job.send(method, path, json!({"plaintext": ""})).await;
        let text = reply.to_string();
        assert!(status == 403 && text.contains("Vault policy"), "{text}");
        assert!(!text.contains("secret-reader") && !text.contains("KEY_USER"), "{text}");
    }
}

/// CVE-2026-3605, CVE-2026-89322, CVE-2026-93335 and CVE-2026-128100.
#[tokio::test]
async fn other_spellings_do_not_reach_a_denied_secret() {
    let node = &Json::start().await;
    with_secrets(node, &["prod/db"]).await;
    let paths = json!({
        "*": ["read", "delete", "update"], "secret/data/prod/db": "deny",
        "secret/metadata/prod/db": "deny",
    });
    attach(node, "job", &[rules(KV, paths)]).await;
    let job = Vault::sign_in(node, "job").await;
    for name in
        ["prod/db/", "prod//db", "/prod/db", "Prod/DB", "x/../prod/db", "prod/db%20", "prod%2Fdb"]
    {
        let (status, _) = job.send("GET", &format!("secret/data/{name}"), json!({})).await;
        assert!([400, 403, 404].contains(&status), "{name}: {status}");
        job.send("DELETE", &format!("secret/metadata/{name}"), json!({})).await;
    }
    node.ok("app", "GetSecretValue", json!({"name": "prod/db"})).await;
    for (method, path) in [("DELETE", "sys/mounts/a/"), ("POST", "auth/approle/role/A/secret-id")] {
        assert_eq!(job.send(method, path, json!({})).await.0, 403, "{path}");
    }
}

#[tokio::test]
async fn page_of_warnings_reviews_a_bounded_number_of_rules() {
    let node = &Json::start().await;
    let paths = (0..400).map(|number| (format!("secret/data/{number}"), json!("read")));
    let statements = [rules(KV, Value::Object(paths.collect()))];
    for number in 0..6 {
        attach(node, &format!("job-{number}"), &statements).await;
    }
    let mut request = json!({"keyPolicyWarnings": true});
    let mut first = node.ok("operator", "ListAccessChanges", request.clone()).await;
    assert_ne!(first["nextPageToken"], "");
    request["pageToken"] = first["nextPageToken"].take();
    assert_eq!(node.ok("operator", "ListAccessChanges", request).await["nextPageToken"], "");
}

#[tokio::test]
async fn warnings_about_path_rules_reach_doctor() {
    let node = &Json::start().await;
    let paths = json!({"secret/*": "read", "secret/metadata/team/*": "list"});
    attach(node, "job", &[rules(KV, paths)]).await;
    let page = node.ok("operator", "ListAccessChanges", json!({"keyPolicyWarnings": true})).await;
    let one = &page["keyPolicyWarnings"][0];
    assert!(one["caller"] == "job" && one["policyName"] == "p", "{page}");
    assert_eq!(one["instanceId"], crate::node::MAIN.to_string());
    assert!(one["warning"].as_str().unwrap().contains("secret/metadata/team/"), "{page}");
}

#[tokio::test]
async fn explain_finds_the_one_allowed_path_among_many() {
    let node = &Json::start().await;
    let denied = (0..400).map(|number| (format!("transit/keys/k{number}"), json!("deny")));
    let paths = denied.chain([("transit/keys/z".to_owned(), json!("update"))]);
    attach(node, "job", &[rules(TRANSIT, Value::Object(paths.collect()))]).await;
    let (is_allowed, why) = explain(node, "CreateKey", json!({"instanceId": "main"})).await;
    assert!(is_allowed && why.contains("transit/keys/z"), "{why}");
}
