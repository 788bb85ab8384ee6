//! A write removes only what it names (ADR 120), through each API.

use std::collections::BTreeMap;

use http::Request;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_proto::v1::KeySpec;
use twinkeep_testkit::tier::sized;

use crate::aws::policy_with;
use crate::front_ends::Site;
use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, on_instance};
use crate::vault::Vault;

const REFUSED: &str = "REPLACE_REQUIRED";
const DENIED: &str = "intern";

/// Returns the reason of a call that does not ask to replace anything.
async fn put(node: &Json, rpc: &str, mut body: Value) -> String {
    body["replace"] = false.into();
    node.reason("admin", rpc, body).await
}

fn role(cidrs: &[&str], uses: u32, caller: &str) -> Value {
    let name = json!({"instanceId": "main", "mount": "approle", "name": "web"});
    let app = json!({"secretIdUses": uses, "secretIdCidrs": ["10.1.0.0/16"]});
    json!({"role": {"name": name, "caller": caller, "appRole": app, "tokenCidrs": cidrs}})
}

fn issuer(signer: &Signer, subjects: &[&str]) -> Value {
    let rule = |name: &&str| json!({"claims": [{"name": "sub", "pattern": name}], "caller": name});
    let mut request = with_keys(json!([signer.jwk()]));
    request["issuer"]["rules"] = subjects.iter().map(rule).collect();
    request
}

fn access_point_policy(rules: &[&str]) -> Value {
    json!({"policy": {
        "name": "use",
        "instanceId": "main",
        "permissions": ["ACCESS_POINT_PERMISSION_KEY_USER"],
        "resources": ["key/*"],
        "networkRules": rules,
    }})
}

fn network_rule(cidrs: &[&str]) -> Value {
    json!({"networkRule": {"name": "office", "sourceCidrs": cidrs}})
}

/// A node whose records all have a Deny or a restriction.
struct World {
    site: Site,
    vault: Vault,
    signer: Signer,
    /// The targets of the policies that deny [`DENIED`].
    targets: [Value; 3],
    /// The only key whose policy is replaced on purpose.
    spare_key: String,
}

fn deny(target: &Value) -> Value {
    match target.get("caller") {
        Some(_) => json!({"Effect": "Deny", "Action": "kms:*", "Resource": "*"}),
        None => json!({"Effect": "Deny", "Action": "kms:*", "Principal": DENIED}),
    }
}

impl World {
    async fn start() -> Self {
        let (site, signer) = (Site::start("admin").await, Signer::new("one"));
        let node = &site.node;
        node.bind("owner", &[on_instance(Role::Admin, MAIN)]);
        node.template("owner", "main", "secret-admin", &[]).await;
        node.template("neighbor", "other", "secret-reader", &[]).await;
        let secret = json!({"instanceId": "main", "name": "db", "value": "eA=="});
        node.ok("owner", "CreateSecret", secret).await;
        let targets = [
            json!({"caller": DENIED, "name": "own", "instanceId": "main"}),
            json!({"keyId": node.key(KeySpec::Aes256).await.key_id}),
            json!({"secretName": "db", "instanceId": "main"}),
        ];
        for target in &targets {
            node.policy(target.clone(), json!([deny(target)])).await;
        }
        for (rpc, body) in [
            ("PutLoginRole", role(&["10.0.0.0/8"], 3, "web")),
            ("PutJwtIssuer", issuer(&signer, &["ann"])),
            ("PutNetworkRule", network_rule(&["10.8.0.0/16"])),
            ("PutAccessPointPolicy", access_point_policy(&["office"])),
        ] {
            node.ok("admin", rpc, body).await;
        }
        let (vault, spare_key) =
            (Vault::sign_in(node, "owner").await, node.key(KeySpec::Aes256).await.key_id);
        Self { site, vault, signer, targets, spare_key }
    }

    /// Reads everything that no write below asks to remove or change.
    async fn protected(&self) -> Vec<Value> {
        let read = async |rpc: &str, body: Value| self.site.node.ok("admin", rpc, body).await;
        let mut all = Vec::new();
        for target in &self.targets {
            let listed = read("ListPolicies", json!({"filter": target})).await;
            let text = listed["policies"][0]["document"].as_str().unwrap();
            let document: Value = serde_json::from_str(text).unwrap();
            let statements = document["Statement"].as_array().unwrap().iter();
            all.extend(statements.filter(|one| one["Effect"] == "Deny").cloned());
        }
        let roles = read("ListLoginRoles", json!({"filter": {"instanceId": "main"}})).await;
        let policies = read("ListAccessPointPolicies", json!({})).await;
        let issuers = read("ListJwtIssuers", json!({})).await;
        let rules = read("ListNetworkRules", json!({})).await;
        let elsewhere = read("ListPolicies", json!({"filter": {"instanceId": "other"}})).await;
        all.extend(
            [
                &roles["roles"][0]["caller"],
                &roles["roles"][0]["tokenCidrs"],
                &roles["roles"][0]["appRole"],
                &policies["policies"][0]["networkRules"],
                &issuers["issuers"][0]["rules"][0],
                &rules["networkRules"][0]["sourceCidrs"],
                &elsewhere["policies"],
            ]
            .map(Value::clone),
        );
        assert!(!all.contains(&Value::Null), "{all:?}");
        all
    }

    async fn native(&self, [kind, a, b]: [usize; 3]) -> String {
        let (target, reader) = (&self.targets[a % 3], ["reports", "billing", DENIED][b % 3]);
        let template = if a % 3 == 2 { "secret-reader" } else { "decrypt-only" };
        let mut allow = json!({"Effect": "Allow", "Action": "kms:*", "Resource": "*"});
        let mut by_template = json!({"target": target, "template": template});
        if target.get("caller").is_none() {
            (allow["Principal"], by_template["principals"]) = (reader.into(), json!([reader]));
        }
        let mut weakened = deny(target);
        weakened["Condition"] = json!({"IpAddress": {"acs:SourceIp": "192.0.2.0/24"}});
        let statements = [json!([allow]), json!([weakened]), json!([deny(target), allow])];
        let document = json!({"Statement": statements[b / 3 % 3]}).to_string();
        let cidrs: [&[&str]; 3] = [&[], &["10.0.0.0/8"], &["10.8.0.0/16", "0.0.0.0/0"]];
        let subjects: [&[&str]; 4] = [&[], &["bob"], &["bob", "ann"], &["ann", "bob"]];
        let (rpc, body) = match kind % 6 {
            0 => ("PutPolicy", by_template),
            1 => ("PutPolicy", json!({"target": target, "document": document})),
            2 => ("PutLoginRole", role(cidrs[a % 3], [3, 0, 9][b % 3], ["web", "x"][b / 3 % 2])),
            3 => ("PutJwtIssuer", issuer(&self.signer, subjects[a % 4])),
            4 => ("PutNetworkRule", network_rule(cidrs[1 + a % 2])),
            _ => ("PutAccessPointPolicy", access_point_policy(&["office"][..a % 2])),
        };
        put(&self.site.node, rpc, body).await
    }

    /// Returns whether the write succeeded.
    async fn vault(&self, kind: usize) -> bool {
        let (path, body) = [
            ("auth/approle/role/web/secret-id", json!({})),
            ("auth/approle/role/web", json!({"token_ttl": "1h"})),
            ("sys/policies/acl/own", json!({"policy": ""})),
            ("secret/data/db", json!({"data": {"a": "b"}})),
            ("secret/metadata/db", json!({"max_versions": 5})),
        ][kind % 5]
            .clone();
        self.vault.send("POST", path, body).await.0 < 300
    }

    async fn aws(&self, kind: usize) -> bool {
        let action = ["kms:Encrypt", "kms:Decrypt"][kind / 3 % 2];
        let policy = policy_with(&json!({"Action": action}));
        let key = &self.targets[1]["keyId"];
        let (action, body) = [
            ("PutKeyPolicy", json!({"KeyId": self.spare_key, "Policy": policy})),
            ("CreateGrant", json!({"KeyId": key, "GranteePrincipal": DENIED})),
            ("CreateKey", json!({"Policy": policy})),
        ][kind % 3]
            .clone();
        let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
        let response = self.site.send_sigv4(request, "us-east-1/kms", &body).await;
        let is_done = response.get("__type").is_none();
        assert!(is_done || action != "PutKeyPolicy", "{response}");
        is_done
    }

    async fn alibaba(&self, kind: usize) -> bool {
        let allow = json!({"Effect": "Allow", "Principal": "bob", "Action": "kms:Encrypt"});
        let policy = json!({"Version": "1", "Statement": [allow]}).to_string();
        let (action, params): (_, &[_]) = match kind % 5 {
            0 => ("SetKeyPolicy", &[("KeyId", &*self.spare_key), ("Policy", &*policy)]),
            1 => ("UpdatePolicy", &[("Name", "use"), ("Resources", r#"["secret/*"]"#)]),
            2 => ("UpdateNetworkRule", &[("Name", "office"), ("Description", "new")]),
            3 => ("CreateNetworkRule", &[("Name", "office"), ("SourcePrivateIp", r#"["::/0"]"#)]),
            _ => ("CreateSecret", &[("SecretName", "db"), ("SecretData", "x"), ("VersionId", "1")]),
        };
        let response = self.site.openapi(action, params).await;
        let is_done = response.get("Code").is_none();
        assert!(is_done || action != "SetKeyPolicy", "{response}");
        is_done
    }
}

#[tokio::test]
async fn no_write_removes_a_deny_or_a_restriction_unless_it_asks_to() {
    let mut outcomes = BTreeMap::<_, u32>::new();
    for seed in 0..sized(2, 20) {
        let config = Config { rng_seed: RngSeed::Fixed(seed), ..Config::default() };
        let steps = prop::collection::vec((0..6, prop::array::uniform3(0..180_usize)), 80);
        let steps = steps.new_tree(&mut TestRunner::new(config)).unwrap().current();
        let world = World::start().await;
        let before = world.protected().await;
        for (api, choices) in steps {
            let outcome = match api {
                0 => format!("Vault {}", world.vault(choices[0]).await),
                1 => format!("AWS {}", world.aws(choices[0]).await),
                2 => format!("Alibaba {}", world.alibaba(choices[0]).await),
                _ => world.native(choices).await,
            };
            assert_eq!(world.protected().await, before, "seed {seed}, {outcome}: {choices:?}");
            *outcomes.entry(outcome).or_default() += 1;
        }
    }
    for outcome in ["OK", REFUSED, "Vault true", "AWS true", "Alibaba true"] {
        assert!(outcomes.get(outcome) > Some(&3), "{outcome}: {outcomes:?}");
    }
}

#[tokio::test]
async fn templates_add_readers_and_only_replace_removes_the_deny() {
    let World { site: Site { node, .. }, targets: [.., secret], .. } = World::start().await;
    node.template(DENIED, "other", "secret-reader", &["secret/a"]).await;
    let add =
        |name: &str| json!({"target": secret, "template": "secret-reader", "principals": [name]});
    let allowed = async || {
        let mut names = Vec::new();
        for name in ["reports", "billing"] {
            let read = json!({"instanceId": "main", "name": "db"});
            names.extend((node.reason(name, "GetSecretValue", read).await == "OK").then_some(name));
        }
        let listed = node.ok("admin", "ListPolicies", json!({"filter": secret})).await;
        (names, listed.to_string().contains("Deny"))
    };
    for name in ["reports", "billing", "reports"] {
        assert_eq!(put(&node, "PutPolicy", add(name)).await, "OK");
    }
    assert_eq!(allowed().await, (vec!["reports", "billing"], true));
    node.ok("admin", "PutPolicy", add("billing")).await;
    assert_eq!(allowed().await, (vec!["billing"], false));

    // Without resources, the template would lift the limit to `secret/a`.
    let own = json!({"caller": DENIED, "instanceId": "other"});
    let mut wider = json!({"target": own, "template": "secret-reader", "replace": false});
    node.fails("admin", "PutPolicy", wider.clone(), REFUSED, "secret/a").await;
    let checked = node.ok("admin", "ValidatePolicy", wider.clone()).await;
    assert!(checked["removed"][0].as_str().unwrap().contains("secret/a"), "{checked}");
    wider["resources"] = json!(["secret/b"]);
    let stored = node.ok("admin", "PutPolicy", wider).await.to_string();
    assert!(stored.contains("secret/a") && stored.contains("secret/b"), "{stored}");
}

#[tokio::test]
async fn template_does_not_lift_the_restriction_of_its_edited_statement() {
    let node = Json::start().await;
    let own = json!({"caller": "web", "name": "own", "instanceId": "main"});
    let key = json!({"keyId": node.key(KeySpec::Aes256).await.key_id});
    let office = json!({"IpAddress": {"acs:SourceIp": "192.0.2.0/24"}});
    for (target, sid, field, value) in [
        (&own, "decrypt-only", "Condition", office.clone()),
        (&own, "renamed", "Condition", office.clone()),
        (&own, "renamed", "Resource", json!("alias/a")),
        (&key, "renamed", "Condition", office),
    ] {
        let mut add = json!({"target": target, "template": "decrypt-only"});
        add["principals"] = if *target == key { json!(["web"]) } else { json!([]) };
        let stored = node.ok("admin", "PutPolicy", add.clone()).await;
        let mut document: Value =
            serde_json::from_str(stored["policy"]["document"].as_str().unwrap()).unwrap();
        let edited = &mut document["Statement"][0];
        (edited["Sid"], edited[field]) = (sid.into(), value);
        node.policy(target.clone(), json!([edited])).await;
        assert_eq!(put(&node, "PutPolicy", add).await, REFUSED, "{document}");
    }
    let other = json!({"target": key, "template": "decrypt-only", "principals": ["batch"]});
    assert_eq!(put(&node, "PutPolicy", other).await, "OK");
}

#[tokio::test]
async fn stored_statements_are_shown_only_to_callers_who_may_list_policies() {
    let node = Json::start().await;
    for name in ["owner", "writer"] {
        node.bind(name, &[on_instance(Role::Admin, MAIN)]);
    }
    let no_list = json!({"Effect": "Deny", "Action": "kms:ListPolicies", "Resource": "*"});
    node.policy(json!({"caller": "writer", "name": "own"}), json!([no_list])).await;
    let target = json!({"caller": "web", "name": "own", "instanceId": "main"});
    let deny = json!({"Effect": "Deny", "Action": "kms:*", "Resource": "secret/payroll"});
    node.policy(target.clone(), json!([deny])).await;
    let other = json!({"Effect": "Deny", "Action": "kms:*", "Resource": "secret/other"});
    let document = json!({"Statement": [other]}).to_string();
    for (field, value) in [("template", "secret-reader"), ("document", &document)] {
        for rpc in ["ValidatePolicy", "PutPolicy"] {
            for (caller, is_shown) in [("owner", true), ("writer", false)] {
                let body = json!({"target": target, field: value, "replace": false});
                let response = node.call(caller, rpc, body).await.to_string();
                assert!(!response.contains("PERMISSION_DENIED"), "{response}");
                assert_eq!(response.contains("payroll"), is_shown, "{caller} {rpc}: {response}");
            }
        }
    }
}

/// The CLI and the console recognize a node that checks removals by this error.
#[tokio::test]
async fn instance_admin_can_find_out_that_a_node_checks_removals() {
    let node = Json::start().await;
    node.bind("owner", &[on_instance(Role::Admin, MAIN)]);
    let both = json!({"forNewKey": true, "forNewSecret": true});
    node.fails("owner", "ValidatePolicy", both, "INVALID_FIELD", "for_new_key").await;
}

#[tokio::test]
async fn approval_rule_is_not_weakened_unasked() {
    let node = Json::start().await;
    let rule = |names: &[u8], required: u32| {
        let approver = |n: &u8| {
            let pair =
                aws_lc_rs::signature::Ed25519KeyPair::from_seed_unchecked(&[*n; 32]).unwrap();
            let key = crate::node::base64(aws_lc_rs::signature::KeyPair::public_key(&pair));
            json!({"caller": format!("p{n}"), "publicKey": key})
        };
        json!({"required": required, "approvers": names.iter().map(approver).collect::<Value>()})
    };
    assert_eq!(put(&node, "PutApprovalRule", rule(&[1, 2, 3], 3)).await, "OK");
    for (names, required, expected) in
        [([1, 2, 3], 2, REFUSED), ([1, 2, 4], 3, REFUSED), ([3, 2, 1], 3, "APPROVAL_REQUIRED")]
    {
        assert_eq!(put(&node, "PutApprovalRule", rule(&names, required)).await, expected);
    }
}

/// `access revoke --all` reads a policy, and writes back its Denies. One may be added in between.
#[tokio::test]
async fn policy_that_changed_since_it_was_read_is_neither_replaced_nor_deleted() {
    let node = Json::start().await;
    let target = json!({"caller": DENIED, "name": "own", "instanceId": "main"});
    let allow = json!({"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"});
    let stored = async || {
        let listed = node.ok("admin", "ListPolicies", json!({"filter": target})).await;
        listed["policies"][0]["document"].clone()
    };
    node.policy(target.clone(), json!([allow])).await;
    let earlier = stored().await;
    node.policy(target.clone(), json!([allow, deny(&target)])).await;
    let current = stored().await;

    let delete = |expected: &Value| json!({"target": target, "expectedDocument": expected});
    let replace = |expected: &Value| {
        let mut request = delete(expected);
        request["document"] = earlier.clone();
        request
    };
    for (rpc, body) in [("PutPolicy", replace(&earlier)), ("DeletePolicy", delete(&earlier))] {
        assert_eq!(node.reason("admin", rpc, body).await, "REVISION_MISMATCH", "{rpc}");
        assert_eq!(stored().await, current);
    }
    node.ok("admin", "PutPolicy", replace(&current)).await;
    node.ok("admin", "DeletePolicy", delete(&earlier)).await;
    assert_eq!(node.reason("admin", "PutPolicy", replace(&earlier)).await, "REVISION_MISMATCH");
}

#[tokio::test]
async fn secret_id_range_must_be_inside_its_roles() {
    let node = Json::start().await;
    let request = role(&["10.1.0.0/17"], 0, "web");
    node.ok("admin", "PutLoginRole", request.clone()).await;
    for (cidr, expected) in [
        ("10.1.2.0/24", "OK"),
        ("10.0.0.0/8", "INVALID_FIELD"),
        ("192.0.2.0/24", "INVALID_FIELD"),
        ("10.1.200.0/24", "INVALID_FIELD"),
    ] {
        let create = json!({"role": request["role"]["name"], "cidrs": [cidr]});
        assert_eq!(node.reason("admin", "CreateSecretId", create).await, expected, "{cidr}");
    }
}
