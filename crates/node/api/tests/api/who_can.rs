//! ListResourceAccess, and its agreement with ExplainAccess and with real calls.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_proto::v1::KeySpec;
use twinkeep_testkit::tier::sized;

use crate::node::{Json, MAIN, OTHER, caller, on_instance, on_key};

const RPC: &str = "ListResourceAccess";
const DENIED: &str = "PERMISSION_DENIED";

fn merged(one: &Value, other: &Value) -> Value {
    [one, other].into_iter().flat_map(|part| part.as_object().unwrap().clone()).collect()
}

async fn pages(node: &Json, viewer: &str, mut body: Value) -> Vec<Value> {
    let mut pages = Vec::new();
    while body["pageToken"] != "" {
        let before = node.control.rows_read();
        let page = node.ok(viewer, RPC, body.clone()).await;
        assert!(node.control.rows_read() - before < PAGE_ROWS_MAX as u64 + 400);
        body["pageToken"] = page["nextPageToken"].clone();
        pages.push(page);
    }
    pages
}

fn callers(pages: &[Value]) -> impl Iterator<Item = &Value> {
    pages.iter().flat_map(|page| page["callers"].as_array().unwrap())
}

fn entry<'a>(pages: &'a [Value], name: &str, action: &str) -> Option<&'a Value> {
    let entries = callers(pages).find(|one| one["caller"] == name)?["entries"].as_array()?;
    entries.iter().find(|entry| entry["actions"].as_array().unwrap().contains(&json!(action)))
}

fn statements(actions: &[&'static str], part: Vec<Value>) -> impl Strategy<Value = Vec<Value>> {
    let conditions = vec![
        json!({}),
        json!({"Condition": {"StringEquals": {"kms:tag/env": "prod"}}}),
        json!({"Condition": {"StringNotEquals": {"kms:tag/env": "prod"}}}),
        json!({"Condition": {"IpAddress": {"acs:SourceIp": "10.1.0.0/16"}}}),
        json!({"Condition": {"NotIpAddress": {"acs:SourceIp": "10.1.0.0/16"}}}),
        json!({"Condition": {"StringEquals": {"kms:EncryptionContext:t": "a"}}}),
        json!({"Condition": {"StringNotEquals": {"kms:EncryptionContext:t": "a"}}}),
    ];
    let effects = select(vec!["Allow", "Allow", "Deny"]);
    let one = (effects, select(actions.to_vec()), select(conditions), select(part)).prop_map(
        |(effect, action, condition, part)| {
            merged(&json!({"Effect": effect, "Action": action}), &merged(&condition, &part))
        },
    );
    vec(one, 1..3)
}

/// Gives a caller random roles and policies.
async fn give_access(node: &Json, runner: &mut TestRunner, name: &str, key: &str) {
    let grants = [Role::Admin, Role::KeyAdmin, Role::KeyUser].map(|role| {
        let everywhere = Grant { role, scope: Scope::Cluster };
        [everywhere, on_instance(role, MAIN), on_instance(role, OTHER), on_key(role, key)]
    });
    node.bind(name, &subsequence(grants.concat(), 0..3).new_tree(runner).unwrap().current());
    let resources = ["*", "key/*", "alias/ord*", "alias/x", "secret/db", "secret/x"]
        .map(|resource| json!({"Resource": resource}));
    for scope in ["", "main", "other"] {
        let own = statements(&["*", "kms:De*", "kms:Ge*", "kms:Re*"], resources.to_vec());
        let target = json!({"caller": name, "name": "p", "instanceId": scope});
        node.policy(target, json!(own.new_tree(runner).unwrap().current())).await;
    }
    for target in [json!({"keyId": key}), json!({"secretName": "db", "instanceId": "main"})] {
        let principals = vec![json!({"Principal": name}), json!({"Principal": "somebody"})];
        let shared = statements(&["*", "kms:De*"], principals);
        node.policy(target, json!(shared.new_tree(runner).unwrap().current())).await;
    }
}

#[tokio::test]
async fn list_agrees_with_explain_and_with_real_calls() {
    let mut node = Json::start().await;
    node.bind("bob", &[on_instance(Role::Admin, MAIN)]);
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok("key-admin", "CreateAlias", json!({"alias": "alias/orders", "keyId": key})).await;
    let tags = json!({"keyId": key, "tags": [{"key": "env", "value": "prod"}]});
    node.ok("key-admin", "TagKey", tags).await;
    node.template("owner", "main", "secret-admin", &[]).await;
    let secret = json!({"name": "db", "instanceId": "main"});
    node.ok("owner", "CreateSecret", merged(&secret, &json!({"value": "eA=="}))).await;
    let subjects = [json!({"keyId": key}), json!({"secretName": "db", "instanceId": "main"})];

    let mut calls = Vec::new();
    for value in ["a", "b"] {
        let pairs = json!([{"key": "t", "value": value}]);
        let encrypt = json!({"keyId": key, "plaintext": "eA==", "encryptionContext": pairs});
        let ciphertext = &node.ok("key-user", "Encrypt", encrypt.clone()).await["ciphertext"];
        let decrypt = json!({"ciphertext": ciphertext, "encryptionContext": pairs});
        let rewrap = json!({"ciphertext": ciphertext, "destinationKeyId": key,
            "sourceEncryptionContext": pairs, "destinationEncryptionContext": pairs});
        let grant = json!({"caller": "friend", "grants": [{"role": "ROLE_AUDITOR", "keyId": key}]});
        let bodies = [
            (0, "Encrypt", encrypt),
            (0, "Decrypt", decrypt),
            (0, "Rewrap", rewrap),
            (0, "UpdateKeyDescription", json!({"keyId": key, "description": value})),
            (0, "GrantRoles", grant),
            (1, "GetSecretValue", secret.clone()),
            (1, "DescribeSecret", secret.clone()),
            (1, "CreateToken", json!({"caller": "owner"})),
        ];
        calls.extend(bodies.map(|call| (pairs.clone(), call)));
    }

    let (mut runner, mut seen) = (TestRunner::deterministic(), BTreeMap::new());
    for round in 0..sized(24, 200) {
        give_access(&node, &mut runner, "app", &key).await;
        let viewer = if round % 2 == 0 { "admin" } else { "bob" };
        let lists = [
            pages(&node, viewer, subjects[0].clone()).await,
            pages(&node, viewer, subjects[1].clone()).await,
        ];
        for source in ["10.1.0.1:1", "10.2.0.1:1"] {
            node.source = source.parse().unwrap();
            for (pairs, (subject, action, body)) in &calls {
                let rpc = action.replace("Rewrap", "ReEncrypt");
                let real = node.reason("app", &rpc, body.clone()).await;
                let question = json!({"caller": "app", "action": action,
                    "encryptionContext": pairs, "sourceAddress": node.source.ip()});
                let explained =
                    node.ok(viewer, "ExplainAccess", merged(&question, &subjects[*subject])).await;
                let listed = entry(&lists[*subject], "app", action);
                let case = format!("round {round}: {question} {explained} {listed:?}");
                let is_allowed = explained["allowed"] == true;
                assert_eq!(real, if is_allowed { "OK" } else { DENIED }, "{case}");
                let is_conditional = listed.is_some_and(|entry| entry["conditional"] == true);
                assert!(is_conditional || listed.is_some() == is_allowed, "{case}");
                if let Some(entry) = listed.filter(|_| is_allowed) {
                    assert_eq!(entry["allowedBy"]["role"], explained["role"], "{case}");
                }
                *seen.entry((is_conditional, is_allowed)).or_insert(0) += 1;
            }
        }
    }
    assert!(seen.len() == 4 && seen.values().all(|count| *count >= 10), "{seen:?}");
}

#[tokio::test]
async fn entries_name_their_kind_and_statements_but_not_cluster_wide_content() {
    let node = Json::start().await;
    node.bind("bob", &[on_instance(Role::Admin, MAIN)]);
    let key = json!({"keyId": node.key(KeySpec::Aes256).await.key_id});
    let statements = json!([
        {"Effect": "Allow", "Principal": "app", "Action": ["kms:Decrypt", "kms:DisableKey"],
            "Condition": {"StringEquals": {"kms:EncryptionContext:t": "a"}}},
        {
            "Effect": "Allow",
            "Principal": "app",
            "Action": ["kms:Encrypt", "kms:RotateKey", "kms:Sign"],
        },
        {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt",
            "Condition": {"NotIpAddress": {"acs:SourceIp": "10.9.0.0/16"}}},
        {"Effect": "Deny", "Principal": "*", "Action": "kms:Sign"},
        {"Effect": "Allow", "Principal": "app", "Action": "kms:ReEncrypt",
            "Condition": {"StringEquals": {"kms:DestinationInstance": OTHER.to_string()}}},
    ]);
    node.policy(key.clone(), statements).await;
    node.template("global", "", "decrypt-only", &["key/*", &format!("{OTHER}/key/*")]).await;
    let list = pages(&node, "bob", key.clone()).await;
    for (name, action, expected) in [
        ("app", "Decrypt", json!(["ACCESS_KIND_USE", true, 1, null])),
        ("app", "Encrypt", json!(["ACCESS_KIND_USE", true, 2, 3])),
        ("app", "ReEncrypt", json!(["ACCESS_KIND_USE", true, 5, null])),
        ("app", "RotateKey", json!(["ACCESS_KIND_MANAGE", false, 2, null])),
        ("app", "DisableKey", Value::Null),
        ("app", "Sign", Value::Null),
        ("bob", "PutPolicy", json!(["ACCESS_KIND_GRANT", false, 0, null])),
        ("bob", "CreateToken", Value::Null),
        ("admin", "PutAccessPoint", json!(["ACCESS_KIND_GRANT", false, 0, null])),
        ("global", "DescribeKey", json!(["ACCESS_KIND_VIEW", false, 0, null])),
    ] {
        let found = entry(&list, name, action).map(|one| {
            let number = |source: &str| &one[source]["statementNumber"];
            json!([one["kind"], one["conditional"], number("allowedBy"), number("limitedBy")])
        });
        assert_eq!(json!(found), expected, "{name} {action}");
    }
    for (viewer, is_shown) in [("bob", false), ("admin", true)] {
        let list = pages(&node, viewer, key.clone()).await;
        let text = entry(&list, "global", "Decrypt").unwrap().to_string();
        assert_eq!(text.contains(&OTHER.to_string()), is_shown, "{text}");
    }
    let record = format!("{:?}", node.recorded().last().unwrap());
    assert!(record.contains(RPC) && record.contains(key["keyId"].as_str().unwrap()), "{record}");
    for (destination, is_allowed) in [(OTHER.to_string(), true), (String::new(), false)] {
        let body =
            json!({"caller": "app", "action": "ReEncrypt", "destinationInstanceId": destination});
        assert_eq!(
            node.ok("bob", "ExplainAccess", merged(&key, &body)).await["allowed"],
            is_allowed
        );
    }
    for body in [json!({}), merged(&key, &json!({"secretName": "db"}))] {
        node.fails("bob", RPC, body, "INVALID_FIELD", "key_id").await;
    }
}

#[tokio::test]
async fn pages_are_bounded_and_name_no_caller_of_another_tenant() {
    let node = Json::start().await;
    let key = json!({"keyId": node.key(KeySpec::Aes256).await.key_id});
    node.bind("zoe", &[on_instance(Role::Auditor, MAIN)]);
    let alone = pages(&node, "zoe", key.clone()).await;
    node.template("foreign", "", "decrypt-only", &[&format!("{OTHER}/key/*")]).await;
    node.control.write(|state| {
        for number in 0..PAGE_ROWS_MAX + 500 {
            let grants = vec![on_instance(Role::Admin, OTHER)];
            Binding { grants, ..Binding::empty(caller(&format!("foreign-{number}"))) }.store(state);
        }
    });
    let crowded = pages(&node, "zoe", merged(&key, &json!({"pageSize": 1}))).await;
    assert!(callers(&crowded).eq(callers(&alone)));
    assert!(!json!(crowded).to_string().contains("foreign"));
    assert_eq!(node.reason("foreign-1", RPC, key).await, DENIED);
}

#[tokio::test]
async fn page_ends_early_when_statements_are_large_or_many() {
    let node = Json::start().await;
    let key = json!({"keyId": node.key(KeySpec::Aes256).await.key_id});
    let names: Vec<_> = (0..50).map(|number| format!("app-{number:02}")).collect();
    let values: Vec<_> = (0..120).map(|number| format!("{number:0200}")).collect();
    let large = json!([{"Effect": "Allow", "Principal": names, "Action": "kms:Decrypt",
        "Condition": {"StringEquals": {"kms:EncryptionContext:t": values}}}]);
    node.policy(key.clone(), large).await;
    let many = vec![json!({"Effect": "Deny", "Action": "*", "Resource": "alias/x"}); 100];
    for name in 0..10 {
        node.policy(json!({"caller": "app-00", "name": format!("p{name}")}), json!(many)).await;
    }
    let list = pages(&node, "admin", key).await;
    assert_eq!((list.len(), &list[0]["nextPageToken"]), (3, &json!("app-00")));
    let listed = callers(&list).map(|one| one["caller"].as_str().unwrap());
    assert_eq!(listed.filter(|name| name.starts_with("app-")).collect::<Vec<_>>(), names);
}
