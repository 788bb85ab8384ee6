//! The values that the adversaries know: some constants, and every result so far.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Value, json};
use twinkeep_core::key::KeySpec;
use twinkeep_crypto::PublicKey;
use twinkeep_crypto::import::{Checked, WrappingKey};
use twinkeep_envelope::SecretBytes;
use twinkeep_testkit::crashfs::Rng;

use super::access::DEV;
use super::actions::Api;
use super::client::{Call, rsa_public_key};
use super::facts::{Facts, bytes, facts, leaves};
use super::owner::NAMES;
use super::pick;
use crate::node::{OTHER, base64};

/// The kinds of field that most requests have, as `KIND`, `API.KIND` or `CALLER.KIND`, with valid
/// values. `null` omits the field, `?` takes an earlier result, and `?KIND` one of another kind.
static USUAL: LazyLock<Value> = LazyLock::new(|| {
    let names: Vec<_> = NAMES.iter().map(|(name, ..)| *name).chain(["dev-a", "dev-a"]).collect();
    let aliases: Vec<_> = names.iter().map(|name| format!("alias/{name}")).collect();
    let other = OTHER.to_string();
    let allow = |member: &str, value: &str| {
        json!({"Statement": [{"Effect": "Allow", "Action": "*", member: value}]}).to_string()
    };
    let data = base64([1; 32]);
    json!({
        "keyid": ["?", "?", "?", "?", "?alias",
            "?bob's key", "?bob's key", "?dev's key", "?dev's key", "?eve's key", "?eve's key"],
        "eve.keyid": ["?", "main/alias/prod-a", "?eve's key", "?eve's key", "?eve's key"],
        "instanceid": [null, null, null, null, null, null, "main", other],
        "eve.instanceid": [null, "main", other, other, other],
        "alias": aliases, "name": names, "caller": [DEV],
        "idempotencytoken": [null],
        "role": ["ROLE_KEY_USER", "ROLE_KEY_USER", "ROLE_KEY_ADMIN", "ROLE_ADMIN"],
        "policy": [null, null, null, allow("Principal", DEV)],
        "document": [allow("Resource", "*"), allow("Principal", DEV)],
        "ciphertext": ["?"], "signature": ["?"], "mac": ["?", null],
        "importid": ["?"], "importtoken": ["?"],
        "wrappedtransportkey": ["?"], "wrappedmaterial": ["?"],
        "publickey": ["?", base64(rsa_public_key())],
        "plaintext": [data], "message": [data], "value": [base64(r#"{"a":"b"}"#)],
        "data": [{"a": "b"}],
        "spec": ["KEY_SPEC_AES_256", "KEY_SPEC_AES_256", "KEY_SPEC_AES_256",
            "KEY_SPEC_HMAC_256", "KEY_SPEC_EC_P256"],
        "awaitimport": [true, null], "origin": ["EXTERNAL", null], "rsa2048": [true],
        "keypairspec": ["KEY_SPEC_EC_P256"], "wrappingkeyspec": [null], "numberofbytes": [32],
        "versions": [[1], [2]], "numbers": [1, 2], "stage": [null, "ACSCurrent", "ACSPrevious"],
        "pendingwindowindays": [7], "pendingwindowdays": [7], "key": ["team"],
        "deletionallowed": [true], "callid": [1],
        "Aws.keypairspec": ["ECC_NIST_P256"], "Aws.signingalgorithm": ["ECDSA_SHA_256"],
        "Aws.macalgorithm": ["HMAC_SHA_256"], "Aws.keyagreementalgorithm": ["ECDH"],
        "Aws.wrappingalgorithm": ["RSAES_OAEP_SHA_256"], "Aws.wrappingkeyspec": ["RSA_2048"],
        "Aws.expirationmodel": ["KEY_MATERIAL_DOES_NOT_EXPIRE"],
        "Alibaba.algorithm": ["ECDSA_SHA_256", "HMAC_SHA_256"],
        "Alibaba.versionid": [null, "v1", "v2", "?"],
        "Alibaba.wrappingalgorithm": ["RSAES_OAEP_SHA_256"],
        "Alibaba.wrappingkeyspec": ["RSA_2048"],
        "Alibaba.secretslist": [[{"SecretName": "prod-a"}, {"SecretName": "prod-b"}]],
        "Vault.type": [null, null, null, "plaintext", "wrapped", "ecdsa-p256"],
        "Instance.keypairspec": ["EC_P256"],
    })
});

/// The kinds that are valid only together with other values of the call that returned them.
const LINKED: [&str; 5] = ["ciphertext", "importid", "importtoken", "signature", "mac"];

#[derive(Default)]
pub(super) struct Pool {
    results: BTreeMap<String, Vec<String>>,
    linked: Vec<Facts>,
}

pub(super) fn usual(caller: &str, api: Api, kind: &str) -> Option<&'static Vec<Value>> {
    let names = [&format!("{caller}.{kind}"), &format!("{api:?}.{kind}"), kind];
    names.into_iter().find_map(|name| USUAL.get(name))?.as_array()
}

/// Picks an element, preferring the last ones.
fn recent<'a, T>(rng: &mut Rng, list: &'a [T]) -> Option<&'a T> {
    let count = *pick(rng, &[1, 4, usize::MAX, usize::MAX]);
    list.iter().nth_back(rng.index(count.min(list.len()).max(1)))
}

impl Pool {
    pub(super) fn add(&mut self, kind: String, value: String) {
        let known = self.results.entry(kind).or_default();
        if !known.contains(&value) {
            known.push(value);
        }
    }

    /// Adds the results of a call except the `hidden` kinds. Its key becomes the most recent one.
    pub(super) fn learn(&mut self, call: &Call, key: Option<String>, hidden: &[&str]) {
        if let Some((key, keys)) = key.as_ref().zip(self.results.get_mut("keyid")) {
            keys.sort_by_key(|one| one == key);
        }
        if call.action.rpc.name == "ImportKey" {
            let (used, kind) = (facts(&call.request), "wrappedtransportkey");
            self.linked.retain(|import| import.get(kind) != used.get(kind));
        }
        let mut results = leaves("", &call.response);
        results.retain(|(kind, value)| {
            !kind.is_empty() && !value.is_empty() && !hidden.contains(&kind.as_str())
        });
        if results.iter().any(|(kind, _)| LINKED.contains(&kind.as_str())) {
            let mut linked = facts(&call.request);
            if let Some(name) = linked.get("keyid").and_then(|id| id.strip_prefix("alias/")) {
                linked.insert("name".to_owned(), name.to_owned());
            }
            linked.retain(|kind, _| ["name", "instanceid"].contains(&kind.as_str()));
            linked.extend(results.iter().cloned().chain(key.map(|id| ("keyid".to_owned(), id))));
            if call.action.rpc.name == "BeginImport" {
                wrap_material(&mut linked);
            }
            self.linked.push(linked);
        }
        // The keys are added when they are created, by the id that every API accepts.
        for (kind, value) in results.into_iter().filter(|(kind, _)| kind != "keyid") {
            self.add(kind, value);
        }
    }

    pub(super) fn result(&self, rng: &mut Rng, kind: &str) -> Option<String> {
        recent(rng, self.results.get(kind).map_or(&[][..], Vec::as_slice)).cloned()
    }

    /// Returns the values of one earlier call, if a request with these kinds needs them together.
    pub(super) fn linked(&self, rng: &mut Rng, kinds: &[String]) -> Option<&Facts> {
        let kind = kinds.iter().find(|kind| LINKED.contains(&kind.as_str()))?;
        let calls: Vec<_> = self.linked.iter().filter(|facts| facts.contains_key(kind)).collect();
        recent(rng, &calls).copied()
    }
}

/// Does the offline step of an import.
fn wrap_material(import: &mut Facts) {
    let public_key = PublicKey::from_der(bytes(&import.remove("publickey").unwrap()).unwrap());
    let material = Checked::new(KeySpec::Aes256, SecretBytes::copy_of(&[2; 32])).unwrap();
    let wrapped = material.wrap(&WrappingKey { public_key, sha1: false }).unwrap();
    import.insert("wrappedtransportkey".to_owned(), base64(wrapped.transport_key));
    import.insert("wrappedmaterial".to_owned(), base64(wrapped.material));
}
