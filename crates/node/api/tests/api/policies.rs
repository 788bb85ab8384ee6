//! Policies on real calls: conditions, templates, explanations, lockout and quotas.

use serde_json::{Value, json};
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::policy::{PolicyChange, PolicyLocation, Target, Usage};
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_pipeline::parse::policy_document::{Kind, parse};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::node::{Json, MAIN, OTHER, START_MS, on_instance};

const DENIED: &str = "PERMISSION_DENIED";

fn of(caller: &str, instance: &str) -> Value {
    json!({"caller": caller, "name": "p", "instanceId": instance})
}

fn pairs(tenant: &str) -> Value {
    json!([{"key": "tenant", "value": tenant}])
}

#[tokio::test]
async fn templates_allow_their_half_and_not_the_other() {
    let node = Json::start().await;
    let (aes, pair) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::EcP256).await.key_id);
    let ciphertext = node
        .ok("key-user", "Encrypt", json!({"keyId": aes, "plaintext": "eA=="}))
        .await["ciphertext"]
        .clone();
    let signature =
        node.ok("key-user", "Sign", json!({"keyId": pair, "message": "eA=="})).await["signature"]
            .clone();
    let calls = [
        ("encrypt-only", "Encrypt", json!({"keyId": aes, "plaintext": "eA=="})),
        ("encrypt-only", "GenerateDataKey", json!({"keyId": aes})),
        ("decrypt-only", "Decrypt", json!({"ciphertext": ciphertext})),
        ("sign-only", "Sign", json!({"keyId": pair, "message": "eA=="})),
        (
            "verify-only",
            "Verify",
            json!({"keyId": pair, "message": "eA==", "signature": signature}),
        ),
        ("", "ReEncrypt", json!({"ciphertext": ciphertext, "destinationKeyId": aes})),
        ("", "DisableKey", json!({"keyId": aes})),
    ];
    for template in [
        "encrypt-only",
        "decrypt-only",
        "sign-only",
        "verify-only",
        "secret-reader",
        "secret-admin",
    ] {
        node.template(template, "main", template, &[]).await;
        for (allowed, rpc, body) in &calls {
            assert_eq!(
                node.reason(template, rpc, body.clone()).await,
                if *allowed == template { "OK" } else { DENIED },
                "{template} {rpc}"
            );
        }
    }
}

#[tokio::test]
async fn conditions_on_alias_tag_context_and_source_decide_and_explain_agrees() {
    let mut node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let statements = json!([
        {
            "Sid": "own",
            "Effect": "Allow",
            "Action": "kms:*",
            "Resource": "alias/app/*",
            "Condition": {
                "StringEquals": {"kms:tag/env": "prod"},
                "StringLike": {"kms:EncryptionContext:tenant": "acme-*"},
            },
        },
        {
            "Sid": "office",
            "Effect": "Deny",
            "Action": "*",
            "Resource": "*",
            "Condition": {"NotIpAddress": {"acs:SourceIp": "10.1.0.0/16"}},
        },
    ]);
    node.policy(of("app", "main"), statements).await;
    let check = async |node: &Json, tenant: &str, expected: &str, words: &str| {
        for (rpc, more) in [
            ("Encrypt", json!({})),
            ("GenerateDataKey", json!({})),
            ("GenerateDataKeyPair", json!({"keyPairSpec": "KEY_SPEC_EC_P256"})),
        ] {
            let mut body = json!({"keyId": key, "encryptionContext": pairs(tenant)});
            body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            assert_eq!(node.reason("app", rpc, body).await, expected, "{rpc} {words}");
        }
        let asked = json!({
            "caller": "app",
            "action": "kms:encrypt",
            "keyId": key,
            "encryptionContext": pairs(tenant),
            "sourceAddress": node.source.ip(),
        });
        let explained = node.ok("auditor", "ExplainAccess", asked).await;
        assert!(
            (explained["allowed"] == true) == (expected == "OK")
                && explained["explanation"].as_str().unwrap().contains(words),
            "{explained}"
        );
    };
    node.ok("key-admin", "CreateAlias", json!({"alias": "alias/app/one", "keyId": key})).await;
    check(&node, "acme-1", DENIED, "no role or statement").await;
    node.ok(
        "key-admin",
        "TagKey",
        json!({"keyId": key, "tags": [{"key": "env", "value": "prod"}]}),
    )
    .await;
    check(&node, "acme-1", "OK", "statement 1 (own) of policy p of app allows").await;
    check(&node, "zeta", DENIED, "no role or statement").await;
    node.source = "[::ffff:10.1.9.9]:1".parse().unwrap();
    check(&node, "acme-1", "OK", "(own)").await;
    node.source = "10.2.0.1:1".parse().unwrap();
    check(&node, "acme-1", DENIED, "statement 2 (office) of policy p of app denies").await;
    assert!(
        node.recorded()
            .iter()
            .any(|record| format!("{:?}", record.resources).contains("instance/p#2"))
    );
}

#[tokio::test]
async fn deny_beats_a_role_for_each_item_and_has_no_way_around_through_other_rpcs() {
    let node = Json::start().await;
    let (open, closed) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    let mut ciphertexts = Vec::new();
    for key in [&open, &closed] {
        let response =
            node.ok("key-user", "Encrypt", json!({"keyId": key, "plaintext": "eA=="})).await;
        ciphertexts.push(json!({"ciphertext": response["ciphertext"]}));
    }
    node.policy(
        json!({"keyId": closed}),
        json!([
            {"Effect": "Deny", "Principal": "key-*", "Action": ["kms:Decrypt", "kms:ListKeys"]}
        ]),
    )
    .await;
    let results =
        &node.ok("key-user", "DecryptBatch", json!({"items": ciphertexts})).await["results"];
    assert_eq!(
        (&results[0]["ok"]["plaintext"], &results[1]["error"]["reason"]),
        (&json!("eA=="), &json!("ERROR_REASON_PERMISSION_DENIED"))
    );
    let re_encrypt = |from: usize, to: &str| {
        json!({
            "ciphertext": ciphertexts[from]["ciphertext"], "destinationKeyId": to,
        })
    };
    node.fails("key-user", "ReEncrypt", re_encrypt(1, &open), DENIED, "a policy denies").await;
    node.ok("key-user", "ReEncrypt", re_encrypt(0, &closed)).await;
    let rsa = node
        .key_in(MAIN, KeySpec::Rsa2048, twinkeep_proto::v1::KeyUsage::EncryptDecrypt)
        .await
        .key_id;
    let recipient =
        node.ok("key-user", "GetPublicKey", json!({"keyId": rsa})).await["publicKeyDer"].clone();
    node.fails(
        "key-user",
        "ExportDataKey",
        json!({"ciphertext": ciphertexts[1]["ciphertext"], "publicKeyDer": recipient}),
        DENIED,
        "a policy denies",
    )
    .await;
    let listed = node.ok("key-admin", "ListKeys", json!({"instanceId": "main"})).await.to_string();
    assert!(listed.contains(&open) && !listed.contains(&closed));
    node.ok("admin", "DeletePolicy", json!({"target": {"keyId": closed}})).await;
    node.ok("key-user", "ReEncrypt", re_encrypt(1, &open)).await;
}

#[tokio::test]
async fn key_policy_lets_in_a_caller_without_a_role_on_that_key_only() {
    let node = Json::start().await;
    let (shared, other) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    node.ok(
        "admin",
        "PutPolicy",
        json!({"target": {"keyId": shared}, "template": "encrypt-only", "principals": ["guest"]}),
    )
    .await;
    let encrypt = async |key: &str| node.reason("guest", "Encrypt", json!({"keyId": key})).await;
    assert_eq!([encrypt(&shared).await, encrypt(&other).await], ["OK", DENIED]);
    let listed = node.ok("admin", "ListPolicies", json!({"filter": {"instanceId": "main"}})).await;
    node.ok("admin", "PutPolicy", listed["policies"][0].clone()).await;
    assert_eq!(
        node.reason("key-admin", "DeletePolicy", json!({"target": {"keyId": shared}})).await,
        DENIED
    );
    node.ok("admin", "DeletePolicy", json!({"target": {"keyId": shared}})).await;
    assert_eq!(
        [
            encrypt(&shared).await,
            node.reason("guest", "GenerateRandom", json!({"lengthBytes": 1})).await
        ],
        [DENIED, DENIED]
    );
}

#[tokio::test]
async fn deny_that_arrives_before_a_change_is_proposed_stops_it() {
    let node = Json::start().await;
    for (rpc, more) in [
        ("ScheduleKeyDeletion", json!({"pendingWindowDays": 7})),
        ("DisableKey", json!({})),
        ("RotateKey", json!({})),
    ] {
        let key = node.key(KeySpec::Aes256).await.key_id;
        let id = key.parse().unwrap();
        node.control.before_lease(move |control| {
            let policy = parse(
                r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "*"}]}"#,
                Kind::Key,
            )
            .ok();
            let expected = KeyRecord::load(&*control.view(), &id).unwrap().map(|key| key.revision);
            control.apply(
                Some("admin"),
                PolicyChange {
                    place: PolicyLocation { scope: MAIN, target: Target::Key(id) },
                    policy,
                    expected,
                    origin: None,
                }
                .into(),
            );
        });
        let mut body = more;
        body["keyId"] = json!(key);
        node.fails("key-admin", rpc, body, DENIED, "a policy denies").await;
        // No key policy can keep an admin from deleting it.
        node.ok("admin", "DeletePolicy", json!({"target": {"keyId": key}})).await;
    }
}

#[tokio::test]
async fn key_admin_cannot_tag_or_alias_its_way_to_key_use() {
    let node = Json::start().await;
    let (key, other) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    node.bind("keeper", &[on_instance(Role::KeyAdmin, MAIN)]);
    let statements = json!([
        {"Effect": "Allow", "Action": "Decrypt", "Resource": "alias/own-*"},
        {
            "Effect": "Allow",
            "Action": "Decrypt",
            "Resource": "*",
            "Condition": {"StringEquals": {"kms:tag/team": "a", "kms:EncryptionContext:x": "y"}},
        },
        {"Effect": "Deny", "Action": "Decrypt", "Resource": "alias/closed"},
        {"Effect": "Allow", "Action": "*Secret", "Resource": "*"},
        {
            "Effect": "Allow",
            "Action": "GetSecretValue",
            "Resource": "*",
            "Condition": {"StringEquals": {"kms:tag/team": "a"}},
        },
    ]);
    node.policy(of("keeper", "main"), statements).await;
    node.ok("keeper", "CreateAlias", json!({"alias": "alias/closed", "keyId": key})).await;
    node.ok("keeper", "CreateSecret", json!({"name": "db", "value": "eA=="})).await;
    let tags = |team: &str| json!([{"key": "team", "value": team}]);
    for (rpc, body) in [
        ("CreateAlias", json!({"alias": "alias/own-1", "keyId": key})),
        ("TagKey", json!({"keyId": key, "tags": tags("a")})),
        ("DeleteAlias", json!({"alias": "alias/closed"})),
        ("UpdateAlias", json!({"alias": "alias/closed", "keyId": other})),
        ("UpdateSecret", json!({"name": "db", "tags": tags("a")})),
    ] {
        node.fails("keeper", rpc, body, DENIED, "widen your own access").await;
    }
    node.ok("keeper", "TagKey", json!({"keyId": key, "tags": tags("b")})).await;
    node.ok("key-admin", "TagKey", json!({"keyId": key, "tags": tags("a")})).await;
    node.policy(
        json!({"keyId": key}),
        json!([{"Effect": "Deny", "Principal": "key-admin", "Action": "*Alias"}]),
    )
    .await;
    node.fails(
        "key-admin",
        "UpdateAlias",
        json!({"alias": "alias/closed", "keyId": other}),
        DENIED,
        "a policy denies",
    )
    .await;
}

#[tokio::test]
async fn last_admin_cannot_be_locked_out() {
    let mut node = Json::start().await;
    let deny = |condition: Value| {
        json!({
            "Statement": [
                {"Effect": "Deny", "Action": "kms:*", "Resource": "*", "Condition": condition}
            ],
        })
        .to_string()
    };
    let outside = |range: &str| deny(json!({"NotIpAddress": {"acs:SourceIp": range}}));
    for document in [deny(json!({})), outside("10.9.0.0/16")] {
        node.fails(
            "admin",
            "PutPolicy",
            json!({"target": of("admin", ""), "document": document}),
            "LAST_ADMIN",
            "lock you out",
        )
        .await;
    }
    node.ok(
        "admin",
        "PutPolicy",
        json!({"target": of("admin", ""), "document": outside("10.1.0.0/16")}),
    )
    .await;
    node.source = "192.0.2.1:1".parse().unwrap();
    node.fails("admin", "ListInstances", json!({}), DENIED, "a policy denies").await;
    node.ok("admin", "GetCallerIdentity", json!({})).await;
    node.source = "10.1.0.1:1".parse().unwrap();

    // An instance's admin cannot deny anything administrative.
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    node.ok(
        "tenant",
        "PutPolicy",
        json!({"target": of("admin", "main"), "document": deny(json!({}))}),
    )
    .await;
    node.ok("admin", "DeletePolicy", json!({"target": of("admin", "main")})).await;

    // Two admins deny each other at once.
    node.bind("second", &[Grant { role: Role::Admin, scope: Scope::Cluster }]);
    let policy = parse(&deny(json!({})), Kind::Caller(twinkeep_core::id::InstanceId::CLUSTER)).ok();
    node.control.before_next(move |control| {
        let (admin, scope) = (crate::node::caller("admin"), twinkeep_core::id::InstanceId::CLUSTER);
        let place = PolicyLocation { scope, target: Target::Caller(admin, "q".parse().unwrap()) };
        let expected = place.revision(&*control.view()).unwrap();
        control
            .apply(Some("second"), PolicyChange { place, policy, expected, origin: None }.into());
    });
    node.fails(
        "admin",
        "PutPolicy",
        json!({"target": of("second", ""), "document": deny(json!({}))}),
        "LAST_ADMIN",
        "no cluster-wide admin",
    )
    .await;
    let demote = Command::SetBinding {
        caller: crate::node::caller("second"),
        grants: Vec::new(),
        expected: Some(twinkeep_core::id::Revision::FIRST),
    };
    assert_eq!(
        node.control.apply(Some("admin"), demote).outcome,
        twinkeep_core::outcome::Outcome::Refused(twinkeep_core::outcome::Refusal::LastAdmin)
    );
}

#[tokio::test]
async fn one_instance_cannot_use_up_the_bindings_of_the_cluster() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    node.bind("neighbor", &[on_instance(Role::Admin, OTHER)]);
    node.control.write(|state| {
        Usage { scope: MAIN, bindings: Usage::SPONSORED_MAX - 1, policies: 0, policy_bytes: 0 }
            .store(state)
    });
    let roles = |caller: &str, instance: &str| {
        json!({
            "caller": caller, "grants": [{"role": "ROLE_KEY_USER", "instanceId": instance}],
        })
    };
    node.ok("tenant", "GrantRoles", roles("last", "main")).await;
    for (rpc, body) in [
        ("GrantRoles", roles("more", "main")),
        ("PutPolicy", json!({"target": of("more", "main"), "template": "sign-only"})),
        (
            "PutPolicy",
            json!({"target": {"keyId": key}, "template": "sign-only", "principals": ["more"]}),
        ),
    ] {
        node.fails("tenant", rpc, body, "QUOTA_EXCEEDED", "4096").await;
    }
    node.control.write(|state| {
        Usage { scope: OTHER, bindings: 0, policies: 1, policy_bytes: Usage::POLICY_BYTES_MAX - 10 }
            .store(state)
    });
    node.fails(
        "neighbor",
        "PutPolicy",
        json!({"target": of("theirs", "other"), "template": "sign-only"}),
        "QUOTA_EXCEEDED",
        "bytes of policies",
    )
    .await;
    node.ok("neighbor", "GrantRoles", roles("theirs", "other")).await;
    node.ok("admin", "GrantRoles", roles("by-cluster-admin", "main")).await;
    node.ok("tenant", "RevokeRoles", roles("last", "main")).await;
    assert_eq!(node.reason("tenant", "GrantRoles", roles("more", "main")).await, "QUOTA_EXCEEDED");
    node.control.apply(None, Command::Clock { unix_ms: START_MS + DAY_MS });
    node.ok("tenant", "GrantRoles", roles("more", "main")).await;
    let all = node.ok("admin", "ListRoleBindings", json!({})).await;
    let counted =
        Usage::of(&*node.control.view(), twinkeep_core::id::InstanceId::CLUSTER).unwrap().bindings;
    assert!(
        all["bindings"].as_array().unwrap().len() as u64 == counted
            && !all.to_string().contains("\"last\""),
        "{all}"
    );
}

#[tokio::test]
async fn mistake_in_a_document_is_refused_with_its_place() {
    let node = Json::start().await;
    let one = |members: &str| {
        format!(r#"{{"Statement": [{{"Effect": "Allow", "Resource": "*", {members}}}]}}"#)
    };
    for (document, words) in [
        (one(r#""Action": "kms:Decript""#), "Statement[0].Action: `kms:Decript` matches no action"),
        (one(r#""Action": "kms:GrantRoles""#), "only a role can allow it"),
        (one(r#""Action": []"#), "the list is empty"),
        (one(r#""Action": "*", "NotAction": "x""#), "unknown field `NotAction`"),
        (one(r#""Action": "*", "Effect": "Deny""#), "duplicate field `Effect`"),
        (one(r#""Action": "*", "Principal": "x""#), "applies to that caller"),
        (
            one(r#""Action": "*", "Condition": {"IpAddress": {"acs:SourceIp": "10.0.0.1/8"}}"#),
            "write 10.0.0.0/8",
        ),
        (
            one(concat!(
                r#""Action": "*", "Condition": {"StringEquals": {"kms:tag/a": "1"}, "#,
                r#""StringEquals": {"kms:tag/b": "2"}}"#,
            )),
            "occurs twice",
        ),
        (one(r#""Action": "*", "Condition": {"Bool": {"x": "true"}}"#), "the operators are"),
        (one(r#""Action": "\u001b[2J""#), "matches no action"),
        (one(r#""Action": "*""#) + "}", "trailing characters"),
        (
            format!(
                r#"{{"Statement": [{{"Effect": "Allow", "Action": "*", "Resource": "{}/*"}}]}}"#,
                OTHER
            ),
            "another instance",
        ),
        (
            concat!(
                r#"{"Statement": [{"Effect": "Deny", "Action": "GetSecretValue", "#,
                r#""Resource": "alias/x"}]}"#,
            )
            .to_owned(),
            "could never match",
        ),
        ("[".repeat(30_000), "document"),
        (" ".repeat(33_000), "32768"),
    ] {
        let response = node
            .call("admin", "PutPolicy", json!({"target": of("app", "main"), "document": document}))
            .await;
        let message = response["message"].as_str().unwrap();
        assert!(
            response["reason"] == "INVALID_FIELD"
                && message.contains(words)
                && !message.contains(char::is_control),
            "{words}: {response}"
        );
    }
    let saved_on_windows = format!("\u{feff}{}\r\n", one("\r\n\"Action\": \"decrypt\""));
    node.ok(
        "admin",
        "PutPolicy",
        json!({"target": of("app", "main"), "document": saved_on_windows}),
    )
    .await;
}
