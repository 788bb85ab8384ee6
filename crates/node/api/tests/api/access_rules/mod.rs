//! A Deny follows a name, and data and callers' names stay in their instance.

mod names;
mod re_encrypt;
mod secrets;
mod vault_acl;
mod vault_denies;
mod vault_tools;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use twinkeep_core::key::KeySpec;
use twinkeep_crypto::PublicKey;
use twinkeep_crypto::import::{Checked, WrappingKey};
use twinkeep_envelope::SecretBytes;

use crate::node::{Json, base64};

const DENIED: &str = "PERMISSION_DENIED";

fn statement(effect: &str, actions: &str, resource: &str) -> Value {
    json!({
        "Effect": effect, "Action": actions.split(' ').collect::<Vec<_>>(), "Resource": resource,
    })
}

/// Replaces a caller's policy in `main`.
async fn attach(node: &Json, caller: &str, statements: &[Value]) {
    node.policy(json!({"caller": caller, "name": "p", "instanceId": "main"}), json!(statements))
        .await;
}

fn new_key(instance: &str, alias: &str) -> Value {
    json!({"instanceId": instance, "spec": "KEY_SPEC_AES_256", "setup": {"alias": alias}})
}

async fn create_key(node: &Json, instance: &str, alias: &str) -> Value {
    node.ok("key-admin", "CreateKey", new_key(instance, alias)).await["key"]["keyId"].take()
}

/// Returns a Decrypt request.
async fn encrypt(node: &Json, key: &Value) -> Value {
    let body = json!({"keyId": key, "plaintext": base64("hi")});
    json!({"ciphertext": node.ok("key-user", "Encrypt", body).await["ciphertext"]})
}

/// Adds wrapped material to an ImportKey request.
async fn with_material(node: &Json, mut request: Value) -> Value {
    let begun =
        node.ok("key-admin", "BeginImport", json!({"instanceId": "main", "rsa2048": true})).await;
    let der = BASE64_STANDARD.decode(begun["wrappingKeyDer"].as_str().unwrap()).unwrap();
    let wrapping_key = WrappingKey { public_key: PublicKey::from_der(der), sha1: false };
    let material = Checked::new(KeySpec::Aes256, SecretBytes::copy_of(&[7; 32])).unwrap();
    let wrapped = material.wrap(&wrapping_key).unwrap();
    request["importId"] = begun["importId"].clone();
    request["wrappedTransportKey"] = base64(wrapped.transport_key).into();
    request["wrappedMaterial"] = base64(wrapped.material).into();
    request
}

async fn import_key(node: &Json) -> Value {
    node.ok("key-admin", "ImportKey", with_material(node, new_key("main", "")).await).await["key"]
        ["keyId"]
        .take()
}
