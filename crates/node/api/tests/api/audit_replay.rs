//! The audit records of access changes are complete: replaying them gives the stored state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use twinkeep_audit::call::{Call, Resource};
use twinkeep_core::id::{InstanceId, RequestId};
use twinkeep_proto::v1::KeySpec;
use twinkeep_testkit::tier::sized;

use crate::node::{Json, MAIN, OTHER, base64};
use crate::time::until;

/// The base point of P-256, as a public key.
const JWKS: &str = concat!(
    r#"{"keys": [{"kty": "EC", "crv": "P-256", "#,
    r#""x": "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY", "#,
    r#""y": "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}"#,
);

/// The operation of a call, and the kind and whole value of its named resources.
struct Recorded {
    operation: String,
    details: Vec<(String, String)>,
}

impl Recorded {
    fn all(&self, wanted: &str) -> Vec<&str> {
        let details = self.details.iter().filter(|(kind, _)| kind == wanted);
        details.map(|(_, value)| value.as_str()).collect()
    }

    fn one(&self, kind: &str) -> &str {
        let all = self.all(kind);
        assert_eq!(all.len(), 1, "{kind} of {}", self.operation);
        all[0]
    }

    fn index(&self) -> Option<u64> {
        self.all("state-index").first().map(|index| index.parse().unwrap())
    }
}

/// Joins the parts of records and the pieces of values, and drops the copies in other instances.
fn joined(records: Vec<Call>) -> Vec<Recorded> {
    let mut calls: Vec<(RequestId, InstanceId, Recorded)> = Vec::new();
    for record in records {
        assert_eq!(record.resources.omitted(), 0, "{}", record.operation);
        if calls.last().is_none_or(|(request, ..)| *request != record.request) {
            let new = Recorded { operation: record.operation.to_string(), details: Vec::new() };
            calls.push((record.request, record.instance, new));
        }
        let (_, instance, call) = calls.last_mut().unwrap();
        // The call's own record comes after its copies.
        if std::mem::replace(instance, record.instance) != record.instance {
            call.details.clear();
        }
        for resource in record.resources.listed() {
            let Resource::Named { kind, name } = resource else { continue };
            match kind.as_str() {
                "part" => {}
                "continued" => {
                    let (_, value) = call.details.last_mut().unwrap();
                    assert_eq!(value.pop(), Some('…'));
                    value.push_str(name.as_str());
                }
                kind => call.details.push((kind.to_owned(), name.to_string())),
            }
        }
    }
    calls.into_iter().map(|(.., call)| call).collect()
}

fn last_call(node: &Json) -> Recorded {
    joined(node.recorded()).pop().unwrap()
}

/// Callers with their grants, and documents by their location.
#[derive(Default)]
struct Access {
    grants: BTreeSet<(String, String)>,
    policies: BTreeMap<String, String>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

impl Access {
    /// `keys` gives the instance of each key.
    async fn listed(node: &Json, keys: &BTreeMap<String, InstanceId>) -> Self {
        let mut access = Self::default();
        let scope = |id: &str| if id.is_empty() { "cluster".to_owned() } else { id.to_owned() };
        let page = node.ok("admin", "ListRoleBindings", json!({})).await;
        assert_eq!(text(&page["nextPageToken"]), "");
        for binding in items(&page["bindings"]) {
            for grant in items(&binding["grants"]) {
                let role = text(&grant["role"]).trim_start_matches("ROLE_");
                let on = scope(&[text(&grant["instanceId"]), text(&grant["keyId"])].concat());
                access.grants.insert((text(&binding["caller"]).to_owned(), format!("{role}@{on}")));
            }
        }
        let page = node.ok("admin", "ListPolicies", json!({})).await;
        assert_eq!(text(&page["nextPageToken"]), "");
        for policy in items(&page["policies"]) {
            let [caller, name, key, secret, instance] =
                ["caller", "name", "keyId", "secretName", "instanceId"]
                    .map(|field| text(&policy["target"][field]));
            let location = match (caller, key) {
                ("", "") => format!("{instance}/secret/{secret}"),
                ("", key) => format!("{}/key/{key}", keys[key]),
                _ => format!("{}/caller/{caller}/{name}", scope(instance)),
            };
            access.policies.insert(location, text(&policy["document"]).to_owned());
        }
        access
    }

    fn replay(&mut self, call: &Recorded) {
        let grants = || {
            let grants = call.all("resolved-grant").into_iter();
            grants.map(move |grant| (call.one("caller").to_owned(), grant.to_owned()))
        };
        match call.operation.as_str() {
            "GrantRoles" => self.grants.extend(grants()),
            "RevokeRoles" => {
                for grant in grants() {
                    self.grants.remove(&grant);
                }
            }
            "PutPolicy" => {
                let document = call.all("document").concat();
                self.policies.insert(call.one("resolved-policy").to_owned(), document);
            }
            "DeletePolicy" => assert!(self.policies.remove(call.one("resolved-policy")).is_some()),
            _ => {}
        }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Up to 256 grants. The last one differs from the others, which pad the record.
    fn grants(&mut self, scopes: &[Value]) -> Vec<Value> {
        let count = self.pick(&[1, 2, 63, 256]);
        let mut grant = || {
            let mut grant = self.pick(scopes);
            grant["role"] = json!(self.pick(&["ROLE_KEY_USER", "ROLE_KEY_ADMIN", "ROLE_AUDITOR"]));
            grant
        };
        let mut grants = vec![grant(); count - 1];
        grants.push(grant());
        grants
    }

    /// A document of up to 32 KiB, whose last statement comes after the padding.
    fn document(&mut self, target: &Value) -> String {
        let padding: Vec<_> = (0..self.pick(&[1, 60, 107]))
            .map(|_| format!("{}{}", "é".repeat(145), 1_000_000_000 + self.below(1 << 30)))
            .collect();
        let mut statements = json!([
            {
                "Effect": "Deny",
                "Action": "*",
                "Resource": "*",
                "Condition": {"StringEquals": {"kms:tag/a": padding}},
            },
            {
                "Sid": self.below(1000).to_string(),
                "Effect": "Allow",
                "Action": "*",
                "Resource": "*",
            },
        ]);
        if target.get("caller").is_none() {
            for statement in statements.as_array_mut().unwrap() {
                statement["Principal"] = json!("ann");
            }
        }
        json!({"Statement": statements}).to_string()
    }
}

#[tokio::test]
async fn replaying_the_records_of_random_access_changes_gives_the_roles_and_policies() {
    for seed in 0..sized(1_u64, 10) {
        let (node, mut random) = (Json::start().await, Random(seed));
        // An instance may have the name that records use for the whole cluster.
        let third = InstanceId::from_bytes([0x22; 16]);
        node.control.create_instance("cluster", third, &node.custody);
        let mut keys = BTreeMap::new();
        for instance in [MAIN, MAIN, OTHER] {
            let key = node.key_in(instance, KeySpec::Aes256, Default::default()).await;
            keys.insert(key.key_id, instance);
        }
        let in_main: Vec<_> = keys.keys().filter(|key| keys[*key] == MAIN).cloned().collect();
        let alias = format!("main/alias/{}", "a".repeat(249));
        node.ok("key-admin", "CreateAlias", json!({"alias": alias, "keyId": in_main[0]})).await;
        node.template("owner", "main", "secret-admin", &[]).await;
        let secret = json!({"name": "db", "instanceId": "main", "value": "eA=="});
        node.ok("owner", "CreateSecret", secret).await;

        let of_keys = keys.keys().map(|key| json!({"keyId": key})).chain([json!({"keyId": alias})]);
        let instances = ["", "main", "cluster", &OTHER.to_string()].map(|id| json!(id));
        let scopes: Vec<_> =
            instances.iter().map(|id| json!({"instanceId": id})).chain(of_keys.clone()).collect();
        let targets: Vec<_> = instances
            .iter()
            .map(|id| json!({"caller": "ann", "name": "p", "instanceId": id}))
            .chain(of_keys)
            .chain([json!({"secretName": "db", "instanceId": "main"})])
            .collect();

        let (mut replayed, start) = (Access::listed(&node, &keys).await, node.recorded().len());
        let mut sent: Vec<(&str, &str, Value)> = Vec::new();
        for number in 0..120_u8 {
            let (caller, target) = (random.pick(&["ann", "bob"]), random.pick(&targets));
            let (actor, rpc, mut body) = match random.below(9) {
                0 | 1 => (
                    "admin",
                    "GrantRoles",
                    json!({"caller": caller, "grants": random.grants(&scopes)}),
                ),
                2 => (
                    "admin",
                    "RevokeRoles",
                    json!({"caller": caller, "grants": random.grants(&scopes)}),
                ),
                3 | 4 => (
                    "admin",
                    "PutPolicy",
                    json!({"target": target, "document": random.document(&target)}),
                ),
                5 => ("admin", "DeletePolicy", json!({"target": target})),
                6 => (
                    "key-admin",
                    "UpdateAlias",
                    json!({"alias": alias, "keyId": random.pick(&in_main)}),
                ),
                // A late retry, which succeeds and changes nothing.
                7 if !sent.is_empty() => random.pick(&sent),
                _ => (
                    "stranger",
                    "GrantRoles",
                    json!({"caller": caller, "grants": random.grants(&scopes)}),
                ),
            };
            if body.get("idempotencyToken").is_none() {
                body["idempotencyToken"] = json!(base64([number; 16]));
            }
            let response = node.call(actor, rpc, body.clone()).await;
            let may_fail = actor == "stranger" || rpc == "DeletePolicy";
            assert!(may_fail || response.get("reason").is_none(), "seed {seed}, {rpc}: {response}");
            sent.push((actor, rpc, body));
        }

        let mut calls = joined(node.recorded().split_off(start));
        calls.retain(|call| call.index().is_some());
        // Records are written when calls end, so the replay must not depend on their order.
        calls.reverse();
        calls.sort_by_key(Recorded::index);
        calls.iter().for_each(|call| replayed.replay(call));
        let listed = Access::listed(&node, &keys).await;
        assert_eq!(replayed.grants, listed.grants, "seed {seed}");
        assert!(replayed.policies == listed.policies, "seed {seed}: the policies differ");
        let largest = calls.iter().map(|call| call.all("document").concat().len()).max();
        assert!(largest > Some(32_000), "seed {seed}: {largest:?}");
    }
}

#[tokio::test]
async fn record_of_a_jwt_issuer_has_all_rules_and_claims() {
    let node = Json::start().await;
    let long = |name: String| format!("{name:-<500}");
    let (mut rules, mut expected) = (Vec::new(), Vec::new());
    for rule in 0..64 {
        let (caller, name, pattern) =
            (format!("app-{rule}"), long(format!("claim-{rule}")), long(format!("value-{rule}")));
        rules.push(json!({"caller": caller, "claims": [{"name": name, "pattern": pattern}]}));
        expected.extend([caller, name, pattern]);
    }
    let (iss, audience) = (long("iss".to_owned()), long("audience".to_owned()));
    let issuer = json!({
        "name": "corp", "issuer": iss, "audiences": [audience], "jwks": JWKS, "rules": rules,
    });
    node.ok("admin", "PutJwtIssuer", json!({"issuer": issuer})).await;
    let call = last_call(&node);
    assert_eq!(["iss", "audience", "jwks"].map(|kind| call.one(kind)), [&*iss, &*audience, JWKS]);
    let of_rules =
        call.details.iter().filter(|(kind, _)| ["maps-to", "claim", "pattern"].contains(&&**kind));
    assert_eq!(of_rules.map(|(_, value)| value.clone()).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn record_has_all_of_the_longest_tags() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let pairs: Vec<_> =
        (10..30).map(|n| (format!("{}{n}", "环".repeat(126)), "境".repeat(256))).collect();
    let tags: Vec<_> =
        pairs.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
    node.ok("key-admin", "TagKey", json!({"keyId": key, "tags": tags})).await;
    let expected: Vec<_> = pairs.iter().map(|(key, value)| format!("{key}={value}")).collect();
    assert_eq!(last_call(&node).all("tag"), expected);
}

#[tokio::test(start_paused = true)]
async fn access_point_policy_is_recorded_in_full_although_its_caller_left() {
    let node = Json::start().await;
    let resources: Vec<_> = (10..74).map(|n| format!("secret/{}{n}", "s".repeat(254))).collect();
    let policy =
        json!({"name": "p", "instanceId": "main", "permissions": [2], "resources": resources});
    let applied = node.control.applied();
    node.control.hides_effect.store(true, Ordering::Relaxed);
    tokio::select! {
        response = node.call("admin", "PutAccessPointPolicy", json!({
            "policy": policy,
        })) => panic!("{response}"),
        () = until(|| node.control.applied() > applied) => {}
    }
    assert_eq!(node.recorded().pop().unwrap().outcome.as_str(), "UNANSWERED");
    let call = last_call(&node);
    assert_eq!(call.all("resource"), resources);
    assert_eq!([call.one("scope"), call.one("permission")], [&*MAIN.to_string(), "SECRET_USER"]);
    assert_eq!(call.index(), Some(applied + 1));
}
