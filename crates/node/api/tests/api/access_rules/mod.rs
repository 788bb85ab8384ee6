//! The access rules of cluster version 22, and the behavior before it.

mod names;
mod re_encrypt;
mod secrets;
mod upgrade;
mod vault_acl;
mod vault_denies;
mod vault_tools;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use twinkeep_core::key::KeySpec;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record as _};
use twinkeep_crypto::PublicKey;
use twinkeep_crypto::import::{Checked, WrappingKey};
use twinkeep_envelope::SecretBytes;

use crate::node::{Json, base64};

const DENIED: &str = "PERMISSION_DENIED";

pub(crate) fn set_version(node: &Json, version: ClusterVersion) {
    node.control.write(|state| {
        ClusterRecord { version, ..ClusterRecord::load(state, &()).unwrap().unwrap() }.store(state)
    });
}

/// Returns a node before the rules and one with them, each with the result of what the rules
/// forbid.
async fn before_and_after() -> [(Json, &'static str); 2] {
    let old = Json::start().await;
    set_version(&old, ClusterVersion::SECRET_ROTATION);
    [(old, "OK"), (Json::start().await, DENIED)]
}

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
