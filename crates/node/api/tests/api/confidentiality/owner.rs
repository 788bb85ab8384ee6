//! The ordinary things that the owner does. The adversaries may make any of them fail.

use serde_json::{Value, json};
use twinkeep_testkit::crashfs::Rng;

use super::actions::Api;
use super::pick;
use crate::node::base64;

/// Part of every plaintext and secret value of the owner.
pub(super) const PLAINTEXT: &str = "owners-plaintext";
/// Stands for the key of the task's previous call.
pub(super) const THAT_KEY: &str = "$key";

/// The names of the owner's keys and secrets, with each key's spec and usage. A repeated name is
/// used more often.
pub(super) const NAMES: [(&str, &str, &str); 9] = [
    ("prod-a", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-a", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-a", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-b", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-b", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-c", "AES_256", "ENCRYPT_DECRYPT"),
    ("prod-sign", "EC_P256", "SIGN_VERIFY"),
    ("prod-mac", "HMAC_256", "GENERATE_VERIFY_MAC"),
    ("prod-ecdh", "EC_P256", "KEY_AGREEMENT"),
];

/// Returns the calls of a random task. `old_key` is a key that the owner has used.
pub(super) fn random_task(rng: &mut Rng, old_key: &str) -> Vec<(Api, &'static str, Value)> {
    use Api::{Alibaba, Aws, Grpc, Instance, Json, Vault};
    let (name, spec, usage) = *pick(rng, &NAMES);
    let (alias, secret) = (format!("alias/{name}"), json!({"password": PLAINTEXT}));
    let data = base64(secret.to_string());
    let create = |setup: Value| {
        let (spec, usage) = (format!("KEY_SPEC_{spec}"), format!("KEY_USAGE_{usage}"));
        (Grpc, "CreateKey", json!({"spec": spec, "usage": usage, "setup": setup}))
    };
    let start_up = match spec == "AES_256" && rng.once_in(2) {
        true => (Vault, "POST transit/keys/:name", json!({":name": name})),
        false => create(json!({"alias": alias})),
    };
    let use_key = match (usage, rng.below(7)) {
        ("SIGN_VERIFY", _) => (Grpc, "Sign", json!({"keyId": alias, "message": "eA=="})),
        ("GENERATE_VERIFY_MAC", _) => {
            (Json, "GenerateMac", json!({"keyId": alias, "message": "eA=="}))
        }
        ("KEY_AGREEMENT", _) => (Json, "GetPublicKey", json!({"keyId": alias})),
        (_, 0) => (Aws, "Encrypt", json!({"KeyId": alias, "Plaintext": data})),
        (_, 1) => (Alibaba, "Encrypt", json!({"KeyId": alias, "Plaintext": data})),
        (_, 2) => (Instance, "Encrypt", json!({"keyId": alias, "plaintext": data})),
        (_, 3) => (Json, "GenerateDataKey", json!({"keyId": alias})),
        (_, 4) => (Grpc, "Encrypt", json!({"keyId": alias, "plaintext": data})),
        _ => (Vault, "POST transit/encrypt/:name", json!({":name": name, "plaintext": data})),
    };
    match rng.below(24) {
        0 => vec![(Json, "RotateKey", json!({"keyId": alias})), use_key],
        1..=3 => vec![
            (
                Vault,
                "POST transit/keys/:name/config",
                json!({":name": name, "deletion_allowed": true}),
            ),
            (Vault, "DELETE transit/keys/:name", json!({":name": name})),
        ],
        4 => vec![(Json, "ScheduleKeyDeletion", json!({"keyId": old_key, "pendingWindowDays": 7}))],
        5 | 6 => vec![
            (Json, "CancelKeyDeletion", json!({"keyId": old_key})),
            (Json, "EnableKey", json!({"keyId": old_key})),
        ],
        7 => vec![
            create(Value::Null),
            (Json, "UpdateAlias", json!({"alias": alias, "keyId": THAT_KEY})),
            use_key,
        ],
        8 => vec![(Aws, "DeleteAlias", json!({"AliasName": alias}))],
        9 | 10 => vec![(Vault, "POST secret/data/*path", json!({"*path": name, "data": secret}))],
        11 | 12 => vec![
            (
                Grpc,
                "CreateSecret",
                json!({"name": name, "value": data, "keyId": pick(rng, &["", "alias/prod-a"])}),
            ),
            (Grpc, "PutSecretValue", json!({"name": name, "value": data})),
        ],
        13 => vec![(Json, "DeleteSecret", json!({"name": name, "force": rng.once_in(2)}))],
        14 => vec![(Alibaba, "RestoreSecret", json!({"SecretName": name}))],
        15 => vec![(Vault, "DELETE secret/data/*path", json!({"*path": name}))],
        _ => vec![start_up, use_key],
    }
}
