//! ValidatePolicy.

use serde_json::{Value, json};

use crate::aws::policy_with;
use crate::node::Json;

const POLICY: &str = r#"{"Version": "1", "Statement": [
    {"Effect": "Allow", "Action": "kms:Describe*", "Resource": "alias/a*"},
    {"Effect": "Deny",
     "Action": ["kms:Sign",
                "kms:Verify"],
     "Resource": "*",
     "Condition": {"StringLike": {
        "kms:tag/a.b": "x"}}}]}"#;

async fn validate(node: &Json, document: &str) -> Value {
    let target = json!({"caller": "app", "name": "p", "instanceId": "main"});
    node.ok("auditor", "ValidatePolicy", json!({"target": target, "document": document})).await
}

#[tokio::test]
async fn patterns_are_expanded_and_nothing_is_saved() {
    let node = Json::start().await;
    let applied = node.control.applied();
    let found = validate(&node, POLICY).await["statements"].take();
    assert_eq!(
        (&found[0]["allows"], &found[0]["actions"]),
        (&json!(true), &json!(["DescribeKey"]))
    );
    assert_eq!(
        (&found[1]["allows"], &found[1]["actions"]),
        (&json!(false), &json!(["Sign", "Verify"]))
    );
    assert_eq!(found[1]["condition"], r#"{"StringLike":{"kms:tag/a.b":["x"]}}"#);
    assert_eq!(node.control.applied(), applied);
}

#[tokio::test]
async fn policy_of_a_key_or_secret_is_checked_before_that_exists() {
    let node = Json::start().await;
    let native = |action: &str| {
        json!({"Statement": [{"Effect": "Allow", "Principal": "app", "Action": action}]})
            .to_string()
    };
    let unsupported = json!({"Condition": {"StringEquals": {"kms:RequestAlias": "alias/a"}}});
    for (kind, document, is_valid) in [
        ("forNewKey", native("kms:Decrypt"), true),
        ("forNewKey", native("kms:Decrpyt"), false),
        ("forNewKey", policy_with(&json!({})), true),
        ("forNewKey", policy_with(&unsupported), false),
        ("forNewSecret", native("kms:GetSecretValue"), true),
        ("forNewSecret", native("kms:Decrypt"), false),
    ] {
        let found =
            node.ok("admin", "ValidatePolicy", json!({kind: true, "document": document})).await;
        assert_eq!(found["problem"] == "", is_valid, "{document}: {found}");
    }
}

#[tokio::test]
async fn mistake_is_reported_at_its_line() {
    let node = Json::start().await;
    for (right, wrong, line, words) in [
        ("\"1\"", "\"2\"", 1, "Version"),
        ("\"1\"", "\"2012-10-17\"", 1, "also read secrets"),
        ("\"1\"", "\"2008-10-17\"", 1, "also read secrets"),
        ("alias/a*", "a*", 2, "Resource"),
        ("Deny", "Refuse", 3, "Allow or Deny"),
        ("kms:Verify", "kms:Verfy", 5, "matches no action"),
        ("\"*\",", "\"*\"", 7, "expected `,`"),
        ("kms:tag/", "kms:label/", 8, "takes the keys"),
        ("Deny", &"x".repeat(40_000), 0, "the limit is"),
    ] {
        let document = format!("\u{feff}{}", POLICY.replace(right, wrong).replace('\n', "\r\n"));
        let found = validate(&node, &document).await;
        assert!(
            found["problemLine"] == line && found["problem"].as_str().unwrap().contains(words),
            "{found}"
        );
    }
}
