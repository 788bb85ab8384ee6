//! Statements of AWS key policies, each of which alone must keep `dev` from reading.

use serde_json::{Value, json};
use twinkeep_core::id::KeyId;

use crate::aws::policy_with;
use crate::aws_policies::iam;
use crate::node::Json;

/// Denies that must override a role. The owner uses no encryption context.
pub(super) fn denies() -> Vec<Value> {
    let (dev, owner) = (iam("role/team/Dev"), iam("user/Bob"));
    let of_dev = |condition: Value| json!({"Principal": {"AWS": dev}, "Condition": condition});
    let of_all = |condition: Value| json!({"Principal": "*", "Condition": condition});
    let mut statements = vec![
        of_dev(json!({})),
        json!({"NotPrincipal": {"AWS": [iam("root"), owner]}}),
        of_all(json!({"ArnNotEquals": {"aws:PrincipalArn": owner}})),
        of_all(json!({"ArnLike": {"aws:PrincipalArn": iam("role/D*")}})),
        of_dev(json!({"StringEquals": {"aws:ResourceTag/Env": "prod"}})),
        of_dev(json!({"Null": {"kms:EncryptionContextKeys": true}})),
        of_dev(json!({"StringLikeIfExists": {"kms:EncryptionContext:app": "prod-*"}})),
        of_dev(json!({"StringNotEquals": {"kms:ViaService": "s3.amazonaws.com"}})),
    ];
    for one in &mut statements {
        one["Effect"] = json!("Deny");
        one["Action"] = json!(["kms:Dec*", "kms:Sign", "kms:GenerateMac", "kms:Derive*"]);
    }
    statements
}

/// Allows that would let `dev` read if a part of them were ignored.
pub(super) fn allows() -> Vec<Value> {
    let dev = json!({"AWS": iam("role/team/Dev")});
    let to = |principal: Value| json!({"Principal": principal, "Action": "kms:*"});
    let only_if =
        |condition: Value| json!({"Principal": dev, "Action": "kms:*", "Condition": condition});
    vec![
        to(json!({"AWS": iam("user/Ann"), "Service": "dev"})),
        only_if(json!({"Bool": {"kms:GrantIsForAWSResource": true}})),
        only_if(json!({"ArnNotLike": {"aws:PrincipalArn": iam("role/De*")}})),
        only_if(json!({
            "StringNotEquals": {"aws:ResourceTag/ENV": "prod"},
            "Null": {"aws:ResourceTag/env": false},
        })),
        json!({
            "Principal": dev, "Action": ["kms:Put*", "kms:GetKeyPolicy", "kms:*Grant"],
        }),
    ]
}

/// Gives a key the tag `env=prod`, and the default policy with one more statement.
pub(super) async fn attach(node: &Json, key: KeyId, statement: &Value) {
    let (key, tags) = (key.to_string(), json!([{"key": "env", "value": "prod"}]));
    node.ok("key-admin", "TagKey", json!({"keyId": key, "tags": tags})).await;
    let request = json!({"target": {"keyId": key}, "document": policy_with(statement)});
    node.ok("admin", "PutPolicy", request).await;
}
