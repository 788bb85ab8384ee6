//! The Vault API: routing, sign-in, mounts and isolation. `tests/python/vault` tests the engines
//! with real clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use http::request::Builder;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use twinkeep_core::access::Role;
use twinkeep_core::id::InstanceId;
use twinkeep_gateway::vault::Verb;
use twinkeep_pipeline::Peer;
use twinkeep_pipeline::ports::Freshness;

use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, OTHER, TestNode, on_instance, principal};

type Serve = Box<dyn Fn(http::Request<Full<Bytes>>) -> BoxFuture<'static, (u16, Value)>>;

/// A Vault client.
pub(crate) struct Vault {
    serve: Serve,
    token: String,
}

fn request(method: &str, path: &str) -> Builder {
    http::Request::builder().method(method).uri(format!("/v1/{path}"))
}

impl Vault {
    pub(crate) fn new(node: &TestNode, token: impl Into<String>) -> Self {
        let router = twinkeep_gateway::router(&node.operations, Default::default());
        let serve: Serve = Box::new(move |request| {
            let responding = router.clone().oneshot(request);
            Box::pin(async move {
                let (head, body) = responding.await.unwrap().into_parts();
                assert!(!head.headers.contains_key("access-control-allow-origin"));
                let body = body.collect().await.unwrap().to_bytes();
                let body = if body.is_empty() { &b"null"[..] } else { &body };
                (head.status.as_u16(), serde_json::from_slice(body).unwrap())
            })
        });
        Self { serve, token: token.into() }
    }

    pub(crate) async fn sign_in(node: &Json, caller: &str) -> Self {
        let created = node.ok("admin", "CreateToken", json!({"caller": caller})).await;
        Self::new(node, created["token"].as_str().unwrap())
    }

    async fn owner(node: &Json, caller: &str, instance: InstanceId) -> Self {
        let roles = [Role::Admin, Role::KeyAdmin, Role::KeyUser];
        node.bind(caller, &roles.map(|role| on_instance(role, instance)));
        Self::sign_in(node, caller).await
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.finish(request(method, path), body).await
    }

    async fn finish(&self, request: Builder, body: Value) -> (u16, Value) {
        let request = match self.token.as_str() {
            "" => request,
            token => request.header("x-vault-token", token),
        };
        (self.serve)(request.body(Full::new(body.to_string().into())).unwrap()).await
    }

    pub(crate) async fn send_in(
        &self,
        namespace: &str,
        method: &str,
        path: &str,
        body: Value,
    ) -> (u16, Value) {
        self.finish(request(method, path).header("x-vault-namespace", namespace), body).await
    }

    /// Returns the status of a request for a namespace's mounts.
    pub(crate) async fn mounts_of(&self, namespace: &str) -> u16 {
        self.finish(request("GET", "sys/mounts").header("x-vault-namespace", namespace), json!({}))
            .await
            .0
    }

    async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, plaintext()).await.0
    }

    async fn data(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.send(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {response}");
        response["data"].clone()
    }
}

fn plaintext() -> Value {
    json!({"plaintext": "aGk="})
}

#[tokio::test]
async fn a_client_certificate_authenticates_nothing() {
    let node = Json::start().await;
    let (ann, browser) = (Vault::owner(&node, "ann", MAIN).await, Vault::new(&node, ""));
    let peer = Arc::new(Peer { principal: principal("ann"), ..Peer::default() });
    let with_certificate = |method, path| request(method, path).extension(Arc::clone(&peer));
    let before = node.recorded().len();
    for (method, path) in [
        ("POST", "transit/keys/k"),
        ("GET", "sys/mounts"),
        ("GET", "auth/token/lookup-self"),
        ("POST", "auth/jwt/login"),
    ] {
        let form = with_certificate(method, path).header("content-type", "text/plain");
        assert_eq!(browser.finish(form, json!({"jwt": "a.b.c"})).await.0, 403, "{path}");
    }
    assert_eq!(node.recorded()[before].outcome.as_str(), "UNAUTHENTICATED");
    assert_eq!(browser.status("OPTIONS", "transit/keys/k").await, 405);
    let wrong = Vault::new(&node, "wrong");
    assert_eq!(wrong.finish(with_certificate("POST", "transit/keys/k"), json!({})).await.0, 403);
    assert_eq!(ann.send("GET", "transit/keys/k", json!({})).await, (404, json!({"errors": []})));

    // The JSON API keeps its guard and its errors.
    assert_eq!(ann.finish(with_certificate("POST", "ListKeys"), json!({})).await.0, 415);
    assert_eq!(browser.send("POST", "Nothing", json!({})).await.1["reason"], "UNIMPLEMENTED");
}

#[tokio::test]
async fn tenants_share_neither_keys_nor_mounts() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let eve = Vault::owner(&node, "eve", OTHER).await;
    let sealed = ann.data("PUT", "transit/encrypt/k", plaintext()).await;
    ann.data("PUT", "sys/mounts/pay", json!({"type": "transit"})).await;
    for (method, path) in
        [("GET", "transit/keys/k"), ("LIST", "transit/keys"), ("PUT", "pay/keys/k")]
    {
        assert_eq!(eve.status(method, path).await, 404, "{path}");
    }
    eve.data("PUT", "transit/keys/k", json!({})).await;
    let (status, response) = eve.send("PUT", "transit/decrypt/k", sealed.clone()).await;
    assert_eq!(status, 400, "{response}");

    let within = |name: &str, path| request("GET", path).header("x-vault-namespace", name);
    let unknown = eve.finish(within("none", "sys/mounts"), json!({})).await;
    assert_eq!(unknown.0, 403);
    let endpoint = |id| Arc::new(Peer { instance: Some(id), ..Peer::default() });
    for path in ["sys/mounts", "pay/keys/k", "none/keys/k", "transit/keys/k"] {
        assert_eq!(eve.finish(within("main", path), json!({})).await, unknown);
        assert_eq!(
            eve.finish(request("GET", path).extension(endpoint(MAIN)), json!({})).await,
            unknown
        );
    }

    // Eve's grant opens her instance to Ann, and does not redirect Ann's names.
    node.ok(
        "eve",
        "PutPolicy",
        json!({"target": {"caller": "ann", "instanceId": "other"}, "template": "encrypt-only"}),
    )
    .await;
    assert_eq!(ann.data("PUT", "transit/decrypt/k", sealed).await, plaintext());
    let shared = request("PUT", "transit/encrypt/k").header("x-vault-namespace", "other/");
    let (_, response) = ann.finish(shared, plaintext()).await;
    assert_eq!(eve.data("PUT", "transit/decrypt/k", response["data"].clone()).await, plaintext());
    let elsewhere = within("other", "sys/mounts").extension(endpoint(MAIN));
    assert_eq!(ann.finish(elsewhere, json!({})).await.0, 403);

    let everywhere = Vault::sign_in(&node, "key-user").await;
    let (status, response) = everywhere.send("PUT", "transit/encrypt/k", plaintext()).await;
    assert!(status == 400 && response.to_string().contains("VAULT_NAMESPACE"), "{response}");
}

#[tokio::test]
async fn a_mount_is_a_prefix_of_aliases() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    ann.data("PUT", "sys/mounts/team/pay/", json!({"type": "transit"})).await;
    let sealed = ann.data("PUT", "team/pay/encrypt/db.v1", plaintext()).await;
    assert_eq!(ann.data("LIST", "team/pay/keys/", json!({})).await["keys"], json!(["db.v1"]));
    assert_eq!(ann.status("LIST", "transit/keys").await, 404);
    assert_eq!(ann.status("GET", "transit/keys/team%2Fpay%2Fdb.v1").await, 404);
    for path in ["team", "team/pay", "team/pay/x", "transit", "sys/x", "a%20b", "a//b", ""] {
        let refused =
            ann.send("PUT", &format!("sys/mounts/{path}"), json!({"type": "kv-v2"})).await;
        assert_eq!(refused.0, 400, "{path}");
    }
    assert_eq!(ann.send("PUT", "sys/mounts/old", json!({"type": "pki"})).await.0, 400);
    assert_eq!(ann.status("DELETE", "sys/mounts/secret").await, 400);

    assert_eq!(ann.status("DELETE", "sys/mounts/team/pay").await, 400);
    let ciphertext = sealed["ciphertext"].as_str().unwrap().strip_prefix("vault:v1:");
    let native = json!({"keyId": "alias/team/pay/db.v1", "ciphertext": ciphertext});
    assert_eq!(node.ok("ann", "Decrypt", native).await["plaintext"], "aGk=");
    node.ok("ann", "DeleteAlias", json!({"alias": "alias/team/pay/db.v1"})).await;
    assert_eq!(ann.status("DELETE", "sys/mounts/team/pay").await, 204);
    assert_eq!(ann.status("GET", "team/pay/keys/db.v1").await, 404);

    let mount = |n| json!({"path": format!("m{n}"), "engine": "MOUNT_ENGINE_KV"});
    let add = |mounts: Vec<Value>| json!({"instanceId": "main", "addMounts": mounts});
    node.ok("ann", "UpdateInstance", add((0..64).map(mount).collect())).await;
    node.fails("ann", "UpdateInstance", add(vec![mount(64)]), "INVALID_FIELD", "at most 64").await;
}

#[tokio::test]
async fn a_new_mount_never_returns_old_secrets() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    ann.data("PUT", "sys/mounts/team", json!({"type": "kv-v2"})).await;
    ann.data("PUT", "team/data/db", json!({"data": {"a": 1}})).await;
    ann.data("DELETE", "team/data/db", json!({})).await;
    let (status, response) = ann.send("DELETE", "sys/mounts/team", json!({})).await;
    assert!(status == 400 && response.to_string().contains("still has secrets"), "{response}");
    let unmount = json!({"instanceId": "main", "removeMounts": ["team"]});
    node.fails("ann", "UpdateInstance", unmount, "IN_USE", "still has secrets").await;
    ann.data("DELETE", "team/metadata/db", json!({})).await;
    ann.data("DELETE", "sys/mounts/team", json!({})).await;

    node.ok("ann", "CreateSecret", json!({"name": "@team/left", "value": "eA=="})).await;
    assert_eq!(ann.send("PUT", "sys/mounts/team", json!({"type": "kv-v2"})).await.0, 400);
    let mounts = json!([{"path": "team", "engine": "MOUNT_ENGINE_KV"}]);
    node.ok("ann", "UpdateInstance", json!({"instanceId": "main", "addMounts": mounts})).await;
    ann.data("GET", "team/data/left", json!({})).await;
}

#[tokio::test]
async fn a_path_that_cannot_name_a_secret_is_missing_for_reads_and_refused_for_changes() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    ann.data("PUT", "sys/mounts/kv", json!({"type": "kv"})).await;
    let body = |name: &str| match name {
        "data" | "" => json!({"data": {"a": 1}}),
        "metadata" => json!({"max_versions": 3}),
        _ => json!({"versions": [1]}),
    };
    let sections = twinkeep_gateway::vault::SECTIONS;
    for section in sections.iter().filter(|one| ["secret", "kv"].contains(&one.prefix)) {
        for route in section.routes.iter().filter(|route| route.path.ends_with("*path")) {
            let method = match route.verb {
                Verb::Read => "GET",
                Verb::List => "LIST",
                Verb::Write => "PUT",
                Verb::Patch => "PATCH",
                Verb::Delete => "DELETE",
            };
            let start = route.path.trim_end_matches("*path");
            for name in ["app//db", "/app/db", "app/./db", "app/../db"] {
                let path = format!("{}/{start}{name}", section.prefix);
                let sent = ann.send(method, &path, body(start.trim_end_matches('/'))).await;
                let is_refused = sent.0 == 400 && sent.1.to_string().contains("segment");
                let is_read = matches!(route.verb, Verb::Read | Verb::List);
                assert!(if is_read { sent.0 == 404 } else { is_refused }, "{path} {sent:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_list_omits_a_secret_whose_own_policy_denies_it() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    for name in ["a", "a", "b", "b", "c"] {
        ann.data("PUT", &format!("secret/data/{name}"), json!({"data": {}})).await;
    }
    ann.data("PUT", "secret/metadata/c", json!({"custom_metadata": {"team": "pay"}})).await;
    let deny = json!([{"Effect": "Deny", "Principal": "ann", "Action": "ListSecrets"}]);
    node.policy(json!({"secretName": "b", "instanceId": "main"}), deny).await;
    for method in ["LIST", "SCAN"] {
        let listed = ann.data(method, "secret/metadata", json!({})).await;
        assert_eq!(listed["keys"], json!(["a", "c"]), "{method}");
    }
}

#[tokio::test]
async fn lists_are_paged_as_in_openbao() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    for name in ["a", "b", "c", "d"] {
        ann.data("PUT", &format!("secret/data/{name}"), json!({"data": {}})).await;
        ann.data("PUT", &format!("transit/keys/{name}"), json!({})).await;
    }
    for folder in ["secret/metadata", "transit/keys"] {
        for (query, keys) in [("after=a&limit=2", ["b", "c"]), ("after=bb&limit=-1", ["c", "d"])] {
            let page = ann.data("LIST", &format!("{folder}?{query}"), json!({})).await;
            assert_eq!(page["keys"], json!(keys));
        }
        assert_eq!(ann.status("LIST", &format!("{folder}?after=d")).await, 404);
        assert_eq!(ann.status("LIST", &format!("{folder}?exclude_deleted=true")).await, 400);
    }
    assert_eq!(ann.status("GET", "transit/keys?scan=true").await, 400);
    // OpenBao's client would take a 404 for an empty folder.
    for rest in ["?list=true", "/b?scan=true"] {
        assert_eq!(ann.status("GET", &format!("secret/detailed-metadata{rest}")).await, 400);
    }
    for name in ["b/x", "b/y/z", "b-"] {
        ann.data("PUT", &format!("secret/data/{name}"), json!({"data": {}})).await;
    }
    for (method, rest, keys) in [
        ("LIST", "?after=b&limit=2", json!(["b-", "b/"])),
        ("LIST", "?after=b/&limit=1", json!(["c"])),
        ("SCAN", "", json!(["a", "b", "b-", "b/x", "b/y/z", "c", "d"])),
        ("SCAN", "?after=b/x&limit=2", json!(["b/y/z", "c"])),
        ("GET", "/b/?scan=true", json!(["x", "y/z"])),
    ] {
        let page = ann.data(method, &format!("secret/metadata{rest}"), json!({})).await;
        assert_eq!(page["keys"], keys, "{method} {rest}");
    }
}

#[tokio::test]
async fn names_with_marks_and_symbols_work_in_paths_policies_and_page_tokens() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    // The second folder leaves one byte for a name, so no letter sorts after `~`.
    let long = format!("{}/", "f".repeat(190));
    let names = ["%41", "R&D's (1)/$#\\", &format!("{long}~"), "~a", "~b", "รหัสผ่าน"];
    let path = |name: &str| -> String { name.bytes().map(|byte| format!("%{byte:02X}")).collect() };
    for name in names {
        ann.data("PUT", &format!("secret/data/{}", path(name)), json!({"data": {"n": name}})).await;
    }
    assert_eq!(ann.data("SCAN", "secret/metadata", json!({})).await["keys"], json!(names));
    let folders = ["%41", "R&D's (1)/", &long, "~a", "~b", "รหัสผ่าน"];
    assert_eq!(ann.data("LIST", "secret/metadata", json!({})).await["keys"], json!(folders));
    let page = node.ok("ann", "ListSecrets", json!({"pageToken": "~a", "pageSize": 1})).await;
    assert_eq!([&page["secrets"][0]["name"], &page["nextPageToken"]], ["~b", "~b"]);

    node.template("job", "main", "secret-reader", &["secret/R&D's (1)/*", "secret/%41"]).await;
    let job = Vault::sign_in(&node, "job").await;
    for name in &names[..2] {
        let read = job.data("GET", &format!("secret/data/{}", path(name)), json!({})).await;
        assert_eq!(read["data"]["n"], *name);
    }
    for name in ["A", "~a"] {
        assert_eq!(job.status("GET", &format!("secret/data/{name}")).await, 403);
    }
}

#[tokio::test]
async fn an_instance_with_a_protected_key_is_not_released() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    ann.data("PUT", "transit/keys/cards", json!({})).await;
    let release = json!({"instanceId": "main", "pendingWindowDays": 7});
    node.fails("admin", "ReleaseInstance", release.clone(), "DELETION_PROTECTED", "alias/cards")
        .await;
    ann.data("PUT", "transit/encrypt/cards", plaintext()).await;
    ann.data("PUT", "transit/keys/cards/config", json!({"deletion_allowed": true})).await;
    node.ok("admin", "ReleaseInstance", release).await;
}

#[tokio::test]
async fn trim_schedules_the_destruction_of_unused_versions() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let put = async |path: &str, body| ann.data("PUT", &format!("transit/{path}"), body).await;
    put("keys/k", json!({})).await;
    put("keys/k/rotate", json!({})).await;
    put("encrypt/k", plaintext()).await;
    put("keys/k/rotate", json!({})).await;
    let refused = async |number: u32, words: &str| {
        let body = json!({"min_available_version": number});
        let (status, response) = ann.send("PUT", "transit/keys/k/trim", body).await;
        assert!(status == 400 && response.to_string().contains(words), "{status} {response}");
    };
    refused(2, "min_decryption_version").await;
    put("keys/k/config", json!({"min_decryption_version": 3, "min_encryption_version": 3})).await;
    refused(2, "deletion_allowed").await;
    put("keys/k/config", json!({"deletion_allowed": true})).await;
    refused(3, "was last used").await;
    for _ in 0..2 {
        let trimmed = put("keys/k/trim", json!({"min_available_version": 2})).await;
        assert_eq!(trimmed["min_available_version"], 2);
    }
    refused(1, "cannot be decremented").await;
    let protected = put("keys/k/config", json!({"deletion_allowed": false})).await;
    assert_eq!(protected["min_available_version"], 0);
}

#[tokio::test]
async fn a_use_needs_one_permission_and_leaves_one_audit_record() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    for (name, kind) in [("app.a", "aes256-gcm96"), ("app.s", "ecdsa-p384"), ("hidden", "ed25519")]
    {
        ann.data("PUT", &format!("transit/keys/{name}"), json!({"type": kind})).await;
    }
    let allow = json!([
        {"Effect": "Allow", "Action": ["kms:Encrypt", "kms:Sign"], "Resource": "alias/app.*"}
    ]);
    node.policy(json!({"caller": "app", "instanceId": "main", "name": "p"}), allow).await;
    let app = Vault::sign_in(&node, "app").await;
    let before = node.recorded().len();
    let sealed = app.data("PUT", "transit/encrypt/app.a", plaintext()).await;
    app.data("PUT", "transit/sign/app.s", json!({"input": "aGk="})).await;
    let batch = json!({"batch_input": [sealed, sealed]});
    assert_eq!(app.send("PUT", "transit/decrypt/app.a", batch).await.0, 403);
    let records = node.recorded().split_off(before);
    let calls: Vec<_> =
        records.iter().map(|call| (call.operation.as_str(), call.outcome.as_str())).collect();
    assert_eq!(calls, [("Encrypt", "OK"), ("Sign", "OK"), ("Decrypt", "PERMISSION_DENIED")]);
    assert!(format!("{:?}", records[0].resources).contains("encrypt/:name"));

    // Neither a key's existence nor its type shows.
    let hidden = app.send("PUT", "transit/sign/hidden", json!({"prehashed": true})).await;
    assert_eq!(hidden.0, 403, "{hidden:?}");
    assert_eq!(app.send("PUT", "transit/sign/none", json!({"prehashed": true})).await, hidden);
    assert_eq!(app.status("PUT", "transit/encrypt/app.new").await, 403);
    assert_eq!(app.send("PUT", "sys/mounts/x", json!({"type": "transit"})).await.0, 403);
    assert_eq!(
        app.data("GET", "sys/internal/ui/mounts/secret/a", json!({})).await["path"],
        "secret/"
    );
}

#[tokio::test]
async fn racing_encryptions_create_one_key_and_its_deletion_can_be_cancelled() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let sealed = join_all((0..4).map(|_| ann.data("PUT", "transit/encrypt/k", plaintext()))).await;
    assert_eq!(ann.status("DELETE", "transit/keys/k").await, 400);
    ann.data("PUT", "transit/keys/k/config", json!({"deletion_allowed": "true"})).await;
    assert_eq!(ann.status("DELETE", "transit/keys/k").await, 204);
    assert_eq!(ann.status("GET", "transit/keys/k").await, 404);

    let listed = node.ok("ann", "ListKeys", json!({"instanceId": "main"})).await;
    let [key] = &listed["keys"].as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!(key["description"], "Vault transit key transit/k");
    for rpc in ["CancelKeyDeletion", "EnableKey"] {
        node.ok("ann", rpc, json!({"keyId": key["keyId"]})).await;
    }
    node.ok("ann", "CreateAlias", json!({"keyId": key["keyId"], "alias": "alias/k"})).await;
    for sealed in sealed {
        assert_eq!(ann.data("PUT", "transit/decrypt/k", sealed).await, plaintext());
    }
}

#[tokio::test]
async fn a_repeated_minimum_version_is_enforced_again() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    ann.data("PUT", "transit/keys/k", json!({})).await;
    ann.data("PUT", "transit/keys/k/rotate", json!({})).await;
    for (minimum, is_sent) in [(1, false), (2, true), (2, true), (1, true)] {
        let before = node.recorded().len();
        ann.data("PUT", "transit/keys/k/config", json!({"min_decryption_version": minimum})).await;
        let calls = node.recorded().split_off(before);
        assert_eq!(
            calls.iter().any(|call| call.operation.as_str() == "SetMinKeyVersions"),
            is_sent
        );
    }
}

#[tokio::test]
async fn a_node_without_a_leader_serves_keys_and_reports_nothing_as_missing() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    ann.data("PUT", "transit/keys/k", json!({})).await;
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(20)) });
    ann.data("PUT", "transit/encrypt/k", plaintext()).await;
    for (method, path) in [
        ("GET", "transit/keys/new"),
        ("PUT", "transit/encrypt/new"),
        ("GET", "secret/metadata/new"),
        ("GET", "new/keys/k"),
    ] {
        assert_eq!(ann.status(method, path).await, 503, "{path}");
    }
}

#[tokio::test]
async fn a_write_catches_up_once_and_sees_other_nodes_writes() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    node.template("ann", "main", "secret-admin", &[]).await;
    let value = json!({"data": {"a": 1}});
    // The first secret also creates the default key.
    ann.data("PUT", "secret/data/first", value.clone()).await;
    let catch_ups = || node.control.catch_ups.load(Ordering::Relaxed);
    for (path, body) in
        [("secret/data/a", &value), ("secret/data/a", &value), ("transit/keys/k", &json!({}))]
    {
        let before = catch_ups();
        ann.data("PUT", path, body.clone()).await;
        assert_eq!(catch_ups() - before, 1, "{path}");
    }
    node.control.lag_behind(ann.data("PUT", "secret/data/b", value.clone())).await;
    assert_eq!(ann.data("PUT", "secret/data/b", value).await["version"], 2);
}

/// These requests change nothing if the key is as they ask for. A node once decided that from its
/// own state, although another node may have changed or deleted the key since.
#[tokio::test]
async fn a_node_without_a_leader_confirms_no_write() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let writes = [
        ("transit/keys/k", json!({})),
        ("transit/keys/k/config", json!({"deletion_allowed": false})),
        ("transit/keys/k/config", json!({"auto_rotate_period": 0})),
        ("transit/keys/k/config", json!({"min_decryption_version": 1})),
    ];
    for (path, body) in &writes {
        ann.data("PUT", path, body.clone()).await;
    }
    node.control.lose_leader();
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(20)) });
    for (path, body) in writes {
        let (status, response) = ann.send("PUT", path, body.clone()).await;
        assert_eq!(status, 503, "{path} {body}: {response}");
    }
    ann.data("GET", "transit/keys/k", json!({})).await;
}

#[tokio::test]
async fn jwt_is_checked_at_login_and_works_as_a_token() {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    node.bind("oidc.pay.ann", &[on_instance(Role::KeyUser, MAIN)]);
    let jwt = |signer: &Signer, claims| signer.bearer(claims).replace("Bearer ", "");
    let valid = jwt(&signer, json!({}));
    // Clients send their expired token with the next login.
    let stranger = Vault::new(&node, "expired");
    for path in ["auth/jwt/login", "auth/kubernetes/eu/login"] {
        let (_, response) =
            stranger.send("PUT", path, json!({"role": "r", "jwt": format!("{valid}\n")})).await;
        assert!(response["auth"]["client_token"].as_str().is_some_and(|token| token != valid));
        assert!((1..=3000).contains(&response["auth"]["lease_duration"].as_u64().unwrap()));
    }
    let (ann, applied) = (Vault::new(&node, &valid), node.control.applied());
    for (jwt, status) in [
        (jwt(&Signer::new("one"), json!({})), 403),
        (jwt(&signer, json!({"aud": "vault"})), 403),
        (String::new(), 400),
        ("a".repeat(33 << 10), 413),
    ] {
        assert_eq!(ann.send("PUT", "auth/jwt/login", json!({"jwt": jwt})).await.0, status);
    }
    assert_eq!(
        ann.data("GET", "auth/token/lookup-self", json!({})).await["display_name"],
        "oidc.pay.ann"
    );
    assert_eq!(
        ann.send("PUT", "auth/token/renew-self", json!({})).await.1["auth"]["renewable"],
        true
    );
    let bearer =
        request("PUT", "transit/random").header("authorization", format!("Bearer {valid}"));
    assert_eq!(Vault::new(&node, "").finish(bearer, json!({})).await.0, 200);
    assert_eq!(node.control.applied(), applied);
    node.clock.advance(Duration::from_secs(3001));
    assert_eq!(ann.status("PUT", "transit/random").await, 403);
}

#[tokio::test]
async fn each_item_of_a_batch_has_its_own_result_and_record() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    ann.data("PUT", "transit/encrypt/k", plaintext()).await;
    let mut items: Vec<_> = (0..40).map(|at| json!({"plaintext": "YWJj".repeat(at + 1)})).collect();
    // Refused before its call.
    items[5]["plaintext"] = json!("?");
    let results = async |path: &str, items: &Value| {
        let request = request("PUT", path).header("traceparent", "trace");
        let (_, response) = ann.finish(request, json!({"batch_input": items})).await;
        response["data"]["batch_results"].clone()
    };

    let before = node.recorded().len();
    let mut sealed = results("transit/encrypt/k", &json!(items)).await;
    let mut records = node.recorded().split_off(before);
    records.retain(|call| call.outcome.as_str() == "OK");
    let mut sizes: Vec<_> = records.iter().map(|call| call.input_bytes as usize).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, (0..40).filter(|at| *at != 5).map(|at| 3 * (at + 1)).collect::<Vec<_>>());
    for (at, call) in records.iter().enumerate() {
        assert!(records[..at].iter().all(|earlier| earlier.request != call.request));
        assert_eq!(call.client_trace.as_ref().unwrap().as_str(), "trace");
        assert_eq!(format!("{:?}", call.resources), format!("{:?}", records[0].resources));
    }

    // Refused by its call, in the middle of a group.
    sealed[20]["associated_data"] = json!("eA==");
    let opened = results("transit/decrypt/k", &sealed).await;
    for (at, item) in items.iter().enumerate() {
        assert_eq!(sealed[at]["error"].is_null(), at != 5, "{}", sealed[at]);
        let is_valid = ![5, 20].contains(&at);
        assert_eq!(opened[at]["plaintext"] == item["plaintext"], is_valid, "{}", opened[at]);
    }

    let macs = results("transit/hmac/k", &json!(vec![json!({"input": "aGk="}); 4])).await;
    let claims = ["aGk=", "aGk=", "aG8=", "aGk="]
        .map(|input| json!({"input": input, "hmac": macs[3]["hmac"]}));
    let verdicts = results("transit/verify/k", &json!(claims)).await;
    assert_eq!(
        [0_usize, 1, 2, 3].map(|at| verdicts[at]["valid"] == true),
        [true, true, false, true]
    );
}

#[tokio::test]
async fn what_cannot_be_honoured_is_refused() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    for header in ["x-vault-wrap-ttl", "x-vault-token"] {
        let request = request("PUT", "transit/random").header(header, "60");
        assert_eq!(ann.finish(request, json!({})).await.0, 400, "{header}");
    }
    let batch = json!({"batch_input": vec![plaintext(); 10_001]});
    assert_eq!(ann.send("PUT", "transit/encrypt/k", batch).await.0, 400);
    assert_eq!(ann.status("GET", "transit/encrypt/k").await, 405);
    assert_eq!(ann.status("PUT", "auth/token/create-orphan").await, 400);
    let token = ann.data("GET", "auth/token/lookup-self", json!({})).await;
    node.ok("admin", "RevokeToken", json!({"tokenId": token["accessor"]})).await;
    assert_eq!(ann.status("PUT", "transit/random").await, 403);

    // This router was never told that the node is ready.
    assert_eq!(ann.status("HEAD", "sys/health").await, 503);
    assert_eq!(ann.status("GET", "sys/health?sealedcode=299").await, 299);
}

#[tokio::test]
async fn kv_1_descriptions_and_wider_names_are_accepted() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let target = json!({"caller": "ann", "instanceId": "main"});
    node.ok("admin", "PutPolicy", json!({"target": target, "template": "secret-admin"})).await;

    ann.data("PUT", "sys/mounts/new", json!({"type": "kv-v2", "description": "x"})).await;
    for (path, body) in [
        ("sys/mounts/old", json!({"type": "kv"})),
        ("sys/mounts/secret/tune", json!({"description": "x"})),
        ("secret/data/a:b", json!({"data": {}})),
        ("secret/metadata/a%20b", json!({"max_versions": 1})),
    ] {
        let (status, response) = ann.send("PUT", path, body).await;
        assert!(status < 300, "{path}: {response}");
    }
}

#[tokio::test]
async fn mounts_and_dotted_aliases_are_accepted() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    let mounts =
        json!({"instanceId": "main", "addMounts": [{"path": "a", "engine": "MOUNT_ENGINE_KV"}]});
    node.ok("ann", "UpdateInstance", mounts).await;
    assert_eq!(ann.status("PUT", "transit/encrypt/a.b").await, 200);
}

#[tokio::test]
async fn grant_by_another_tenant_does_not_divert_a_roles_login() {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    let name = json!({"instanceId": "main", "mount": "jwt", "name": "web"});
    let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    node.ok("admin", "PutLoginRole", json!({"role": {"name": name, "caller": "web", "jwt": jwt}}))
        .await;
    for (subject, caller) in [("ann", "web"), ("bob", "oidc.pay.bob")] {
        node.bind(&format!("oidc.pay.{subject}"), &[on_instance(Role::KeyUser, OTHER)]);
        let jwt = signer.bearer(json!({"sub": subject})).replace("Bearer ", "");
        let login = json!({"role": "web", "jwt": jwt});
        let (_, response) = Vault::new(&node, "").send("PUT", "auth/jwt/login", login).await;
        assert_eq!(response["auth"]["metadata"]["caller"], caller, "{response}");
    }
}

#[tokio::test]
async fn namespace_root_means_none_unless_an_instance_has_that_name() {
    let node = Json::start().await;
    let ann = Vault::owner(&node, "ann", MAIN).await;
    assert_eq!(ann.mounts_of("root/").await, 200);
    node.ok("admin", "CreateInstance", json!({"name": "root", "type": "INSTANCE_TYPE_SOFTWARE"}))
        .await;
    assert_eq!(ann.mounts_of("root/").await, 403);
}
