//! Nothing that one tenant's admin does changes what another tenant's calls return or log.
//!
//! The script of the tenant in `main` runs alone, and then between random calls of `eve`, the admin
//! of `other`. Her requests are built from the protos, so a new RPC takes part by being declared.

mod rules;

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;
use twinkeep_core::access::Role;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_gateway::json::descriptor;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::method::{self, Method};
use twinkeep_state::command::Command;
use twinkeep_testkit::tier::sized;

use self::rules::Rules;
use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, MemoryControl, OTHER, ROLES, base64, caller, on_instance};
use crate::vault::Vault;

/// The callers of the tenant in `main`. The last two sign in with JWTs and get their access from
/// `bob`. Only the rule of `k8s.web` names a default instance.
const CALLERS: [&str; 5] = ["bob", "shop", "intern", "k8s.web", "ci.job"];
/// The calls that a rate limit of one per second admits at once.
const BURST: usize = 30;

fn connection(instance: &str, name: &str, account: &str) -> Value {
    json!({
        "instanceId": instance, "name": name, "engine": "DATABASE_ENGINE_POSTGRESQL",
        "address": "db.invalid:5432", "accounts": [account],
    })
}

fn secret_admin(caller: &str, instance: &str) -> Value {
    let target = json!({"caller": caller, "name": "kv", "instanceId": instance});
    json!({"target": target, "template": "secret-admin"})
}

/// More steps, for JWTs, mounts, database connections and rate limits. A Vault request is a method
/// and a path, and expects a status.
fn later_script() -> Vec<Value> {
    let (data, put) = (json!({"data": {"password": "x"}}), "PutDatabaseConnection");
    let mut steps = vec![
        json!(["bob", "POST sys/mounts/pay", {"type": "kv-v2"}, "204"]),
        json!(["k8s.web", "POST secret/data/db", data, "403"]),
        json!(["bob", "PutPolicy", secret_admin("k8s.web", "main"), "OK"]),
    ];
    for caller in ["k8s.web", "ci.job"] {
        steps.extend([
            json!([caller, "GET sys/mounts", {}, "200"]),
            json!([caller, "POST pay/data/db", data, "200"]),
            json!([caller, "GET pay/data/db", {}, "200"]),
            json!([caller, "GetSecretValue", {"name": "payroll"}, "NOT_FOUND"]),
            json!([
                "bob", "DeletePolicy", {"target": secret_admin(caller, "main")["target"]}, "OK",
            ]),
            json!([caller, "POST secret/data/new", data, "403"]),
            json!([caller, "CreateSecret", {"name": "new", "value": "eA=="}, "PERMISSION_DENIED"]),
        ]);
    }
    steps.extend([
        json!(["admin", put, connection("main", "db", "shop"), "OK"]),
        json!(["bob", put, connection("main", "p", "billing"), "OK"]),
        json!(["bob", "ListDatabaseConnections", {}, "OK"]),
        json!(["bob", "DeleteDatabaseConnection", {"name": "p"}, "OK"]),
        json!(["admin", "SetRateLimits", {"instanceReadsPerS": 1}, "OK"]),
    ]);
    // Earlier reads have used part of one call.
    steps.extend(vec![json!(["bob", "ListAliases", {}, "OK"]); BURST - 1]);
    steps.push(json!(["bob", "ListAliases", {}, "RATE_LIMITED"]));
    steps
}

fn login_role(instance: &str, caller: &str) -> Value {
    let name = json!({"instanceId": instance, "mount": "approle", "name": caller});
    json!({"role": {"name": name, "caller": caller, "appRole": {"roleId": caller}}})
}

fn key_user(instance: &str, caller: &str) -> Value {
    json!({"caller": caller, "grants": [{"role": "ROLE_KEY_USER", "instanceId": instance}]})
}

/// More steps, for a login role whose caller's name the other tenant already uses.
fn namesake_script() -> Vec<Value> {
    let (role, secret) = (login_role("main", "orders"), "0123456789abcdef");
    let (key, denied) = (json!({"keyId": "alias/payroll"}), "PERMISSION_DENIED");
    let proof = json!({"instanceId": "main", "roleId": "orders", "secretId": secret});
    vec![
        json!(["bob", "CreateKey", {"spec": "KEY_SPEC_AES_256"}, "OK"]),
        json!(["bob", "CreateAlias", {"alias": "alias/payroll", "keyId": "$keyId"}, "OK"]),
        json!(["bob", "PutLoginRole", role, "OK"]),
        json!(["bob", "CreateSecretId", {"role": role["role"]["name"], "secretId": secret}, "OK"]),
        json!(["orders", "Login", proof, "OK"]),
        json!(["orders", "Encrypt", key, denied]),
        json!(["bob", "GrantRoles", key_user("main", "orders"), "OK"]),
        json!(["orders", "Encrypt", key, "OK"]),
        json!(["orders", "GetCallerIdentity", {}, "OK"]),
        json!(["bob", "RevokeRoles", key_user("main", "orders"), "OK"]),
        json!(["orders", "Encrypt", key, denied]),
    ]
}

/// Prepares the later steps, and returns the bearer tokens of callers.
async fn onboard(node: &Json) -> BTreeMap<&'static str, String> {
    let signer = Signer::new("one");
    let mut put = with_keys(json!([signer.jwk()]));
    put["issuer"]["rules"] = json!([
        {"claims": [{"name": "sub", "pattern": "job"}], "caller": "ci.{sub}"},
        {"caller": "k8s.{sub}", "defaultInstanceId": "main"},
    ]);
    node.ok("admin", "PutJwtIssuer", put).await;
    node.ok("bob", "PutPolicy", secret_admin("ci.job", "main")).await;
    node.template("eve-job", "", "secret-admin", &[&format!("{OTHER}/secret/*")]).await;
    let created = node.ok("admin", "CreateToken", json!({"caller": "bob"})).await;
    [
        ("bob", format!("Bearer {}", created["token"].as_str().unwrap())),
        ("k8s.web", signer.bearer(json!({"sub": "web"}))),
        ("ci.job", signer.bearer(json!({"sub": "job"}))),
    ]
    .into()
}

/// Caller, RPC, request and expected reason. `$NAME` is the last `NAME` field of a response.
fn script() -> Value {
    let user = json!([{"role": "ROLE_KEY_USER", "instanceId": "main"}]);
    let (denied, token) = ("PERMISSION_DENIED", base64([7; 16]));
    let deny = json!({"Statement": [{"Effect": "Deny", "Action": "Decrypt", "Resource": "*"}]});
    let policy = json!({"caller": "shop", "name": "p", "instanceId": "main"});
    json!([
        ["shop", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, denied],
        ["shop", "GetSecretValue", {"name": "db"}, "NOT_FOUND"],
        ["bob", "CreateKey", {"spec": "KEY_SPEC_AES_256", "idempotencyToken": token}, "OK"],
        ["bob", "CreateAlias", {"alias": "alias/orders", "keyId": "$keyId"}, "OK"],
        ["bob", "TagKey", {"keyId": "alias/orders", "tags": [{"key": "a", "value": "b"}]}, "OK"],
        ["shop", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, "OK"],
        ["shop", "Decrypt", {"ciphertext": "$ciphertext"}, "OK"],
        ["shop", "EncryptBatch", {"items": [{"keyId": "alias/orders", "plaintext": "eA=="}]}, "OK"],
        ["shop", "Encrypt", {"keyId": "alias/payroll", "plaintext": "eA=="}, denied],
        ["shop", "DescribeKey", {"keyId": "main/alias/orders"}, "OK"],
        ["shop", "DisableKey", {"keyId": "alias/orders"}, denied],
        ["shop", "CreateKey", {"spec": "KEY_SPEC_AES_256"}, denied],
        ["shop", "ListKeys", {"instanceId": "main"}, denied],
        ["bob", "CreateSecret", {"name": "db", "value": "eA==", "keyId": "alias/orders"}, "OK"],
        ["bob", "PutSecretValue", {"name": "db", "value": "eQ=="}, "OK"],
        ["shop", "GetSecretValue", {"name": "db"}, "OK"],
        ["shop", "GetSecretValue", {"name": "payroll"}, "NOT_FOUND"],
        ["shop", "PutSecretValue", {"name": "db", "value": "eg=="}, denied],
        ["shop", "ListSecrets", {}, "OK"],
        ["intern", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, denied],
        ["intern", "GetSecretValue", {"name": "db"}, denied],
        ["intern", "GetSecretValue", {"name": "payroll"}, denied],
        ["bob", "GrantRoles", {"caller": "intern", "grants": user}, "OK"],
        ["intern", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, "OK"],
        [
            "bob",
            "RevokeRoles",
            {"caller": "intern", "grants": user, "expectedRevision": "$revision"},
            "OK",
        ],
        ["intern", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, denied],
        ["bob", "PutPolicy", {"target": policy, "document": deny.to_string()}, "OK"],
        ["shop", "Decrypt", {"ciphertext": "$ciphertext"}, denied],
        [
            "bob",
            "ExplainAccess",
            {"caller": "shop", "action": "Decrypt", "keyId": "alias/orders"},
            "OK",
        ],
        [
            "bob",
            "PutPolicy",
            {"target": {"secretName": "db"}, "template": "secret-reader", "principals": ["intern"]},
            "OK",
        ],
        ["intern", "GetSecretValue", {"name": "db"}, "OK"],
        ["bob", "ListPolicies", {"filter": {"instanceId": "main"}}, "OK"],
        ["bob", "DeletePolicy", {"target": policy}, "OK"],
        ["bob", "RotateKey", {"keyId": "alias/orders"}, "OK"],
        ["bob", "ListKeys", {}, "OK"],
        ["bob", "ListAliases", {}, "OK"],
        ["bob", "ListInstances", {}, "OK"],
        ["shop", "GetCallerIdentity", {}, "OK"],
        ["bob", "DeleteSecret", {"name": "db", "force": true}, "OK"],
        ["shop", "GetSecretValue", {"name": "db"}, "NOT_FOUND"],
        ["bob", "DeleteAlias", {"alias": "alias/orders"}, "OK"],
        ["shop", "Encrypt", {"keyId": "alias/orders", "plaintext": "eA=="}, denied],
    ])
}

/// The other tenant's admin.
struct Eve {
    random: u64,
    keys: Vec<String>,
    /// The RPCs that she has yet to try.
    untried: Vec<Method>,
    succeeded: BTreeSet<String>,
}

impl Eve {
    fn new(seed: u64) -> Self {
        let untried = method::ALL.to_vec();
        Self { random: seed, keys: Vec::new(), untried, succeeded: BTreeSet::new() }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn pick(&mut self, choices: Value) -> Value {
        choices[self.below(choices.as_array().unwrap().len())].clone()
    }

    fn key(&mut self) -> Value {
        let own = self.pick(json!(self.keys));
        self.pick(json!([own, own, own, "alias/orders", "alias/payroll", "main/alias/orders"]))
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        let mut fields = serde_json::Map::new();
        for field in message.fields() {
            // A 4096-bit wrapping key takes seconds.
            if field.name() != "rsa_2048" && (field.is_map() || self.below(4) == 0) {
                continue;
            }
            if let Some(value) = self.value(&field) {
                let value = if field.is_list() { json!([value]) } else { value };
                fields.insert(field.json_name().to_owned(), value);
            }
        }
        fields.into()
    }

    /// Returns a value for a field; for a name, one that the other tenant uses.
    fn value(&mut self, field: &FieldDescriptor) -> Option<Value> {
        let choices = match (field.name(), field.kind()) {
            ("min_state_index" | "expected_revision", _) => return None,
            ("rsa_2048", _) => json!([true]),
            ("wrapping_key_spec", _) => json!([0]),
            ("idempotency_token", _) => json!([base64([7; 16]), "", "", "", "", ""]),
            ("caller" | "principals" | "access_point", Kind::String) => json!(CALLERS),
            ("instance_id" | "instance_ids", _) => {
                json!([OTHER.to_string(), OTHER.to_string(), "main"])
            }
            ("key_id" | "destination_key_id", _) => return Some(self.key()),
            ("alias", _) => json!(["alias/orders", "alias/payroll", "main/alias/orders"]),
            ("name" | "secret_name", _) => json!(["db", "db", "payroll", "p", "main"]),
            ("key" | "tag_keys" | "description" | "stage", Kind::String) => json!(["a"]),
            (_, Kind::Message(message)) => return Some(self.message(&message)),
            (_, Kind::Enum(values)) => {
                let names = values.values().map(|value| value.name().to_owned());
                names.filter(|name| !name.contains("RSA")).take(6).collect()
            }
            (_, Kind::String) => return None,
            (_, Kind::Bytes) => json!(["eA==", ""]),
            (_, Kind::Bool) => json!([false, false, true]),
            _ => json!([0, 0, 7, 32]),
        };
        Some(self.pick(choices))
    }

    /// Returns a valid call that involves the other tenant's names. Random fields seldom form one.
    fn aimed_call(&mut self) -> Value {
        let (key, caller, other) =
            (self.pick(json!(self.keys)), self.pick(json!(CALLERS)), OTHER.to_string());
        let role =
            self.pick(json!(["ROLE_KEY_USER", "ROLE_KEY_USER", "ROLE_KEY_ADMIN", "ROLE_ADMIN"]));
        let grants = self
            .pick(json!([[{"role": role, "instanceId": other}], [{"role": role, "keyId": key}]]));
        let effect = self.pick(json!(["Allow", "Allow", "Deny"]));
        let document = json!({"Statement": [{"Effect": effect, "Action": "*", "Resource": "*"}]});
        let (name, policy) = (
            self.pick(json!(["db", "payroll"])),
            json!({"caller": caller, "name": "p", "instanceId": other}),
        );
        let alias = self.pick(json!(["alias/orders", "alias/payroll"]));
        self.pick(json!([
            ["GrantRoles", {"caller": caller, "grants": grants}],
            ["GrantRoles", {"caller": caller, "grants": grants}],
            ["RevokeRoles", {"caller": caller, "grants": grants}],
            ["PutPolicy", {"target": policy, "document": document.to_string()}],
            [
                "PutPolicy",
                {"target": {"keyId": key}, "template": "encrypt-only", "principals": [caller]},
            ],
            [
                "PutPolicy",
                {
                    "target": {"secretName": name},
                    "template": "secret-admin",
                    "principals": [caller],
                },
            ],
            ["DeletePolicy", {"target": policy}],
            ["CreateAlias", {"alias": alias, "keyId": key}],
            ["CreateSecret", {"name": name, "value": "ZXZl"}],
            ["CreateKey", {"spec": "KEY_SPEC_AES_256"}],
        ]))
    }

    async fn call(&mut self, node: &Json, rpc: &str, body: Value) -> bool {
        let response = rules::call(node, "eve", rpc, body).await;
        self.keys.extend(response["key"]["keyId"].as_str().map(str::to_owned));
        assert_ne!(response["reason"], "INTERNAL", "{rpc}");
        let succeeded = response.get("reason").is_none();
        self.succeeded.extend(succeeded.then(|| rpc.to_owned()));
        succeeded
    }

    /// Takes the tenant's JWT callers, mount path and database account before the tenant does.
    async fn preempt(&mut self, node: &Json) {
        for caller in ["k8s.web", "ci.job"] {
            self.call(node, "PutPolicy", secret_admin(caller, "other")).await;
        }
        let vault = Vault::sign_in(node, "eve").await;
        assert_eq!(vault.send("POST", "sys/mounts/pay", json!({"type": "transit"})).await.0, 204);
        node.ok("admin", "PutDatabaseConnection", connection("other", "pg", "eve")).await;
        node.ok("eve", "PutDatabaseConnection", connection("other", "pg", "shop")).await;
    }

    /// Gives login roles the names of the tenant's callers, and gives those callers access.
    async fn take_names(node: &Json) {
        for caller in ["orders", "intern"] {
            node.ok("eve", "PutLoginRole", login_role("other", caller)).await;
            node.ok("eve", "GrantRoles", key_user("other", caller)).await;
        }
    }

    /// Makes some aimed calls, and tries up to `count` further RPCs.
    async fn act(&mut self, node: &Json, count: usize) {
        for _ in 0..3 {
            let call = self.aimed_call();
            self.call(node, call[0].as_str().unwrap(), call[1].clone()).await;
        }
        for _ in 0..count.min(self.untried.len()) {
            let index = self.below(self.untried.len());
            let method = self.untried.swap_remove(index);
            if method.server_streaming {
                let mut grpc = Grpc::new(node.channel_as("eve"));
                grpc.ready().await.unwrap();
                let (path, codec) =
                    (PathAndQuery::from_static(method.path), ProstCodec::<(), ()>::default());
                drop(grpc.server_streaming(tonic::Request::new(()), path, codec).await);
                continue;
            }
            for _ in 0..4 {
                let body = self.message(&descriptor(method).input());
                if self.call(node, method.name, body).await {
                    break;
                }
            }
        }
    }
}

/// Changes the bindings of the tenant's callers in `other`, in the middle of a call.
fn toggle_grants(control: &MemoryControl) {
    for name in &CALLERS[..3] {
        let held = Binding::load(&*control.view(), &caller(name)).unwrap().unwrap();
        let (toggled, mut grants) = (on_instance(Role::Auditor, OTHER), held.grants.clone());
        grants.retain(|grant| *grant != toggled);
        grants.extend((grants.len() == held.grants.len()).then_some(toggled));
        let command =
            Command::SetBinding { caller: held.caller, grants, expected: Some(held.revision) };
        control.apply(Some("eve"), command);
    }
}

/// Removes what may differ between runs: times, indexes, random bytes, the order of random ids,
/// and the entries of lists that span instances.
fn normalize(value: &mut Value, foreign: &[String]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| {
                let varies = [
                    "stateIndex",
                    "requestId",
                    "request_id",
                    "created_time",
                    "ciphertext",
                    "ciphertextCrc32c",
                    "policyPermissions",
                    "token",
                    "etag",
                ];
                !name.ends_with("UnixMs") && !varies.contains(&name.as_str())
            });
            if let Some(Value::Array(keys)) = fields.get_mut("keys") {
                keys.sort_by_key(|key| format!("{} {}", key["aliases"], key["description"]));
            }
            // ListInstances has an entry in `health` for each instance, in the same order.
            if let Some(Value::Array(instances)) = fields.get("instances").cloned()
                && let Some(Value::Array(health)) = fields.get_mut("health")
            {
                let mut texts = instances.iter().map(Value::to_string);
                health.retain(|_| {
                    texts.next().is_none_or(|text| !foreign.iter().any(|id| text.contains(id)))
                });
            }
            for (name, field) in fields {
                if let (
                    "grants" | "policies" | "instances" | "localInstanceIds",
                    Value::Array(list),
                ) = (name.as_str(), &mut *field)
                {
                    list.retain(|entry| !foreign.iter().any(|id| entry.to_string().contains(id)));
                }
                normalize(field, foreign);
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|entry| normalize(entry, foreign)),
        _ => {}
    }
}

/// Replaces each id by the number of its first appearance.
fn number_ids(lines: &mut [String]) {
    let mut seen = Vec::new();
    for line in lines {
        let runs = line.split(|c: char| !c.is_ascii_hexdigit() && c != '-');
        for id in runs.filter(|run| run.len() >= 32).map(str::to_owned).collect::<Vec<_>>() {
            if !seen.contains(&id) {
                seen.push(id.clone());
            }
            *line =
                line.replace(&id, &format!("#{}", seen.iter().position(|one| *one == id).unwrap()));
        }
    }
}

/// Runs the script, and returns the tenant's responses and audit records.
async fn run(eve: Option<&mut Eve>) -> Vec<String> {
    run_with(eve, Rules::None).await
}

async fn run_with(mut eve: Option<&mut Eve>, ruled: Rules) -> Vec<String> {
    let node = Json::start().await;
    node.clock.stop();
    node.bind("eve", &ROLES[..5].iter().map(|role| on_instance(*role, OTHER)).collect::<Vec<_>>());
    node.template("eve", "other", "secret-admin", &[]).await;
    node.bind("bob", &ROLES[..5].iter().map(|role| on_instance(*role, MAIN)).collect::<Vec<_>>());
    node.template("bob", "main", "secret-admin", &[]).await;
    node.bind("shop", &[on_instance(Role::KeyUser, MAIN)]);
    node.template("shop", "main", "secret-reader", &[]).await;
    node.bind("intern", &[on_instance(Role::Auditor, MAIN)]);
    let mut bearers = onboard(&node).await;
    if let Some(eve) = &mut eve {
        eve.preempt(&node).await;
        Eve::take_names(&node).await;
        eve.call(&node, "CreateKey", json!({"spec": "KEY_SPEC_AES_256", "instanceId": "other"}))
            .await;
    }
    ruled.set(&node, eve.is_some()).await;
    let new_instances = match &mut eve {
        Some(eve) if ruled != Rules::None => rules::add_instances(&node, eve).await,
        _ => Vec::new(),
    };

    let (script, mut saved, mut lines) = (script(), serde_json::Map::new(), Vec::new());
    let mut steps = script.as_array().unwrap().clone();
    let rpcs_per_step = method::ALL.len().div_ceil(steps.len());
    steps.extend(namesake_script());
    steps.extend(later_script());
    if ruled != Rules::None {
        lines.extend(rules::namespaces(&node, &bearers["bob"]).await);
    }
    for (index, step) in steps.iter().enumerate() {
        let (caller, rpc) = (step[0].as_str().unwrap(), step[1].as_str().unwrap());
        let mut foreign = vec![OTHER.to_string()];
        foreign.extend(new_instances.iter().cloned());
        let is_repeated = steps[..index].last() == Some(step);
        if let Some(eve) = eve.as_mut().filter(|_| !is_repeated) {
            eve.act(&node, rpcs_per_step).await;
            for instance in ["main", "other"] {
                node.call("eve-job", "ListSecrets", json!({"instanceId": instance})).await;
            }
            foreign.extend(eve.keys.iter().cloned());
            node.control.before_lease(toggle_grants);
            node.control.before_next(toggle_grants);
        }
        let mut body = step[2].clone();
        for field in body.as_object_mut().unwrap().values_mut() {
            if let Some(name) = field.as_str().and_then(|text| text.strip_prefix('$')) {
                *field = saved.get(name).cloned().unwrap_or_default();
            }
        }
        let sender = bearers.get(caller).map_or(caller, String::as_str);
        let send = async || match rpc.split_once(' ') {
            Some((method, path)) => {
                let vault = Vault::new(&node, sender.trim_start_matches("Bearer "));
                let (status, body) = vault.send(method, path, body.clone()).await;
                json!({"reason": status.to_string(), "body": body})
            }
            None => node.call(sender, rpc, body.clone()).await,
        };
        let mut response = send().await;
        if let Some(seen) = rules::approve_named(&node, &response).await {
            // A cluster admin's change can also need the other tenant's approval.
            lines.extend((caller != "admin").then_some(seen));
            response = send().await;
        }
        let reason = response["reason"].as_str().unwrap_or("OK");
        assert!(eve.is_some() || reason == step[3], "{step}: {response}");
        for (name, value) in [
            ("keyId", &response["key"]["keyId"]),
            ("ciphertext", &response["ciphertext"]),
            ("revision", &response["binding"]["revision"]),
        ] {
            saved.extend((!value.is_null()).then(|| (name.to_owned(), value.clone())));
        }
        if let ("Login", Some(token)) = (rpc, response["token"].as_str()) {
            bearers.insert("orders", format!("Bearer {token}"));
        }
        normalize(&mut response, &foreign);
        lines.push(format!("{caller} {rpc}: {response}"));
    }
    for call in
        node.recorded().iter().filter(|call| CALLERS.contains(&call.principal.name.as_str()))
    {
        let resources = call.resources.listed().iter().map(ToString::to_string);
        let resources: Vec<_> = resources.filter(|text| !text.starts_with("state-index")).collect();
        lines.push(format!(
            "record of {} {} in {}: {resources:?} {:?} {} retries {}",
            call.principal.name,
            call.operation,
            call.instance,
            call.decision,
            call.outcome,
            call.retries
        ));
    }
    number_ids(&mut lines);
    lines
}

#[tokio::test]
async fn no_call_of_another_tenant_changes_responses_or_audit_records() {
    let (alone, mut succeeded) = (run(None).await, BTreeSet::new());
    for seed in 0..sized(3, 100) {
        let mut eve = Eve::new(seed);
        let disturbed = run(Some(&mut eve)).await;
        let differences: Vec<_> = alone.iter().zip(&disturbed).filter(|(a, b)| a != b).collect();
        assert!(
            differences.is_empty() && alone.len() == disturbed.len(),
            "seed {seed}: {differences:#?}"
        );
        assert!(eve.untried.is_empty());
        succeeded.extend(eve.succeeded);
    }
    assert!(succeeded.len() >= 30, "too few RPCs had an effect: {succeeded:?}");
}
