//! Compares the policy parser and evaluator with a naive evaluator that works on the JSON itself.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use twinkeep_core::access::{Grant, Permission, Rights, Role, Scope};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionNumber, Revision, ValueId};
use twinkeep_core::key::{KeySpec, KeyState, KeyUsage};
use twinkeep_core::lifecycle::{AliasTimes, Lifecycle};
use twinkeep_core::policy::{Glob, Request, Subject};
use twinkeep_core::record::{Binding, KeyRecord};
use twinkeep_core::secret::Secret;
use twinkeep_pipeline::parse::policy_document::{Kind, parse, render};

use crate::node::{MAIN, OTHER, caller};

const KEY: KeyId = KeyId::from_bytes([1; 16]);
const CALLER: &str = "app";

fn like(pattern: &str, text: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(rest) => text
            .char_indices()
            .map(|(at, _)| at)
            .chain([text.len()])
            .any(|at| like(rest, &text[at..])),
        None => match (pattern.chars().next(), text.chars().next()) {
            (Some(one), Some(other)) => {
                one == other && like(&pattern[one.len_utf8()..], &text[other.len_utf8()..])
            }
            (one, other) => one == other,
        },
    }
}

/// A call on a key or secret of `MAIN`.
#[derive(Debug, Clone)]
struct Call {
    permission: Permission,
    /// The key's alias or the secret's name.
    name: &'static str,
    tag: Option<&'static str>,
    context: Option<&'static str>,
    source: Option<&'static str>,
}

impl Call {
    fn is_on_secret(&self) -> bool {
        format!("{:?}", self.permission).contains("Secret")
    }

    fn decrypts(&self) -> bool {
        matches!(self.permission, Permission::Decrypt | Permission::ExportDataKey)
    }

    fn matches(&self, statement: &Value) -> bool {
        let any = |list: &Value, test: &dyn Fn(&str) -> bool| {
            list.as_array().unwrap().iter().any(|item| test(item.as_str().unwrap()))
        };
        let names = match self.is_on_secret() {
            true => vec![format!("secret/{}", self.name)],
            false => vec![format!("key/{KEY}"), format!("alias/{}", self.name)],
        };
        let is_action = |pattern: &str| {
            let fits =
                |name: &str| like(&pattern.to_lowercase(), &format!("kms:{name}").to_lowercase());
            fits(&format!("{:?}", self.permission))
                || (statement["Effect"] == "Deny" && self.decrypts() && fits("Decrypt"))
        };
        let holds = |(operator, tests): (&String, &Value)| {
            tests.as_object().unwrap().iter().all(|(key, values)| {
                let found = match key.as_str() {
                    "kms:tag/env" => self.tag,
                    "kms:EncryptionContext:tenant" => self.context,
                    _ => self.source,
                };
                let fits = |value: &str| match (found, operator.replace("Not", "").as_str()) {
                    (None, _) => false,
                    (Some(found), "StringEquals") => found == value,
                    (Some(found), "StringLike") => like(value, found),
                    (Some(found), _) => found.starts_with(value.trim_end_matches("0.0/16")),
                };
                any(values, &fits) != operator.contains("Not")
            })
        };
        any(&statement["Action"], &is_action)
            && statement
                .get("Principal")
                .is_none_or(|names| any(names, &|pattern| like(pattern, CALLER)))
            && statement.get("Resource").is_none_or(|list| {
                any(list, &|pattern| {
                    names
                        .iter()
                        .any(|name| like(pattern, name) || like(pattern, &format!("{MAIN}/{name}")))
                })
            })
            && statement["Condition"].as_object().unwrap().iter().all(holds)
    }
}

fn some_of(texts: &[&str]) -> impl Strategy<Value = Vec<String>> + use<> {
    subsequence(texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>(), 1..=2)
}

fn conditions() -> impl Strategy<Value = Value> {
    let text = (
        select(&["StringEquals", "StringNotEquals", "StringLike", "StringNotLike"][..]),
        select(&["kms:tag/env", "kms:EncryptionContext:tenant"][..]),
        some_of(&["a", "ab", "a*", "*b", "*", ""]),
    );
    let source = (
        select(&["IpAddress", "NotIpAddress"][..]),
        Just("acs:SourceIp"),
        some_of(&["10.1.0.0/16", "10.2.0.0/16"]),
    );
    vec(prop_oneof![2 => text, 1 => source], 0..3).prop_map(|tests| {
        let mut all = json!({});
        tests.into_iter().for_each(|(operator, key, values)| all[operator][key] = json!(values));
        all
    })
}

fn statement(is_of_caller: bool) -> impl Strategy<Value = Value> {
    let (key, in_main, elsewhere) = (
        format!("key/{KEY}"),
        format!("{MAIN}/secret/a*"),
        format!("key/{}", KeyId::from_bytes([2; 16])),
    );
    let resources = some_of(&[
        "*",
        "key/*",
        &key,
        &elsewhere,
        "alias/a*",
        "alias/*/b",
        "secret/*",
        "secret/a/b",
        &in_main,
    ]);
    // Each of these matches an action on keys and one on secrets, so that it is valid in any
    // policy.
    let broad = select(&["kms:*", "kms:Describe*", "kms:De*", "kms:*t", "kms:g*E*"][..])
        .prop_map(|action| vec![action.to_owned()]);
    let actions = if is_of_caller {
        prop_oneof![
            broad,
            some_of(&[
                "kms:Encrypt",
                "kms:decrypt",
                "kms:GetSecretValue",
                "kms:Export*",
                "kms:*Secret"
            ])
        ]
        .boxed()
    } else {
        broad.boxed()
    };
    (
        prop::bool::weighted(0.7),
        actions,
        resources,
        some_of(&["app", "other"]),
        some_of(&["app", "a*", "*x", "*"]),
        conditions(),
    )
        .prop_map(move |(allows, actions, resources, names, patterns, conditions)| {
            let mut statement = json!({
                "Effect": if allows { "Allow" } else { "Deny" },
                "Action": actions,
                "Condition": conditions,
            });
            match is_of_caller {
                true => {
                    statement["Resource"] = json!(
                        [resources, vec!["alias/none".to_owned(), "secret/none".to_owned()],]
                            .concat()
                    )
                }
                false => statement["Principal"] = json!(if allows { names } else { patterns }),
            }
            statement
        })
}

fn call() -> impl Strategy<Value = Call> {
    use Permission as P;
    let text = || prop::option::of(select(&["a", "ab", "b", ""][..]));
    let permission = select(
        &[
            P::Encrypt,
            P::Decrypt,
            P::ExportDataKey,
            P::DescribeKey,
            P::GetSecretValue,
            P::DescribeSecret,
            P::DeleteSecret,
        ][..],
    );
    (
        permission,
        select(&["a", "a/b", "b"][..]),
        text(),
        text(),
        prop::option::of(select(&["10.1.2.3", "10.2.2.3", "10.3.2.3"][..])),
    )
        .prop_map(|(permission, name, tag, context, source)| Call {
            permission,
            name,
            tag,
            context,
            source,
        })
}

fn parsed(statements: &[Value], kind: Kind) -> Option<twinkeep_core::policy::Policy> {
    let policy = (!statements.is_empty())
        .then(|| parse(&json!({"Statement": statements}).to_string(), kind).unwrap())?;
    // Through its canonical form, which must mean the same.
    let again = parse(&render(&policy), kind).unwrap();
    assert_eq!(render(&again), render(&policy));
    Some(again)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn decisions_equal_those_of_a_naive_evaluator(
        everywhere in vec(statement(true), 0..3),
        in_main in vec(statement(true), 0..3),
        in_other in vec(statement(true), 0..2),
        of_resource in vec(statement(false), 0..3),
        grant in prop::option::of((
            select(Role::ALL),
            select(vec![
                Scope::Cluster,
                Scope::Instance(MAIN),
                Scope::Instance(OTHER),
                Scope::Key(KEY),
            ]),
        )),
        calls in vec(call(), 8),
    ) {
        let mut binding = Binding {
            grants: grant.iter().map(|&(role, scope)| Grant { role, scope }).collect(),
            ..Binding::empty(caller(CALLER))
        };
        for (scope, statements) in
            [(InstanceId::CLUSTER, &everywhere), (MAIN, &in_main), (OTHER, &in_other)]
        {
            binding.set_policy(
                scope,
                &"p".parse().unwrap(),
                parsed(statements, Kind::Caller(InstanceId::CLUSTER)),
            );
        }
        let (policy, rights) =
            (parsed(&of_resource, Kind::Key).map(Box::new), Rights::of(&binding.grants));
        for call in calls {
            let tags: BTreeMap<_, _> = call
                .tag
                .iter()
                .map(|value| ("env".parse().unwrap(), value.parse().unwrap()))
                .collect();
            let aliases = [(
                format!("alias/{}", call.name).parse().unwrap(),
                AliasTimes { created_ms: 0, updated_ms: 0 },
            )]
            .into();
            let key = KeyRecord {
                id: KEY,
                instance: MAIN,
                spec: KeySpec::Aes256,
                usage: KeyUsage::EncryptDecrypt,
                state: KeyState::Enabled,
                primary: KeyVersionNumber::FIRST,
                description: Default::default(),
                created_by: caller("x"),
                created_ms: 0,
                updated_ms: 0,
                revision: Revision::FIRST,
                when_stale: None,
                lifecycle: Lifecycle {
                    aliases,
                    tags: tags.clone(),
                    policy: policy.clone(),
                    ..Lifecycle::default()
                },
            };
            let secret = Secret {
                instance: MAIN,
                name: call.name.parse().unwrap(),
                origin: ValueId::from_bytes([0; 16]),
                key: KEY,
                description: Default::default(),
                tags,
                versions: Vec::new(),
                stages: BTreeMap::new(),
                versions_added: 0,
                rotation: None,
                metadata: Default::default(),
                created_by: caller("x"),
                created_ms: 0,
                updated_ms: 0,
                revision: Revision::FIRST,
                deletion_ms: None,
                policy: policy.clone(),
            };
            let context: Vec<_> =
                call.context.iter().map(|value| ("tenant".as_bytes(), value.as_bytes())).collect();
            let subject =
                if call.is_on_secret() { Subject::Secret(&secret) } else { Subject::Key(&key) };
            let request = Request {
                permission: call.permission,
                subject,
                role: None,
                rule_default: None,
                decrypts: call.decrypts(),
                destination: None,
                favors: None,
                vault: None,
                context: &context,
                source: call.source.map(|text| text.parse().unwrap()),
            };

            let has = |effect: &str| {
                everywhere
                    .iter()
                    .chain(&in_main)
                    .chain(&of_resource)
                    .any(|statement| statement["Effect"] == effect && call.matches(statement))
            };
            let in_scope = |scope| {
                scope != Scope::Instance(OTHER)
                    && !(scope == Scope::Key(KEY) && call.is_on_secret())
            };
            let by_role =
                grant.is_some_and(|(role, scope)| role.permits(call.permission) && in_scope(scope));
            let decision = request.decide(&binding, &rights);
            prop_assert_eq!(
                (decision.is_allowed(), decision.denied_by.is_some()),
                (!has("Deny") && (by_role || has("Allow")), has("Deny")),
                "{:?}",
                call
            );
        }
    }

    #[test]
    fn patterns_match_like_a_backtracking_matcher(
        pattern in "[abé*]{0,6}",
        text in "[abéè*]{0,6}",
    ) {
        prop_assert_eq!(Glob::new(&pattern).matches(&text), like(&pattern, &text));
    }

    #[test]
    fn damaged_document_is_refused_in_printable_words_or_read_back(
        statements in vec(statement(true), 1..3),
        at: prop::sample::Index,
        noise in "(?s).{0,3}",
    ) {
        let mut text = json!({"Statement": statements}).to_string();
        text.insert_str(at.index(text.len()), &noise);
        match parse(&text, Kind::Caller(MAIN)) {
            Ok(policy) => prop_assert!(parse(&render(&policy), Kind::Caller(MAIN)).is_ok()),
            Err(problem) => prop_assert!(!problem.contains(char::is_control)),
        }
    }
}
