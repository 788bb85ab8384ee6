//! Decides whether a call has leaked the owner's data. It reads the node's state, but evaluates no
//! policy.

use std::collections::BTreeSet;

use serde_json::json;
use twinkeep_core::arn::KeyUuid;
use twinkeep_core::id::KeyId;
use twinkeep_core::key::KeySpec;
use twinkeep_core::record::{
    KeyRecord, KeyVersionRecord, Origin, Record as _, RecordKind, SealedRecord,
};
use twinkeep_pipeline::ports::{ControlPlane as _, KeyCustody as _};

use super::access::{EVE, OWNER};
use super::actions::Api;
use super::client::{Call, text};
use super::facts::{Facts, bytes, facts, leaves};
use super::owner::PLAINTEXT;
use super::scan::Secrets;
use crate::node::{Json, MAIN, OTHER};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Leak {
    /// A response has the owner's plaintext, data key or key material.
    Plaintext,
    /// The same, from a key that the owner has deleted through the Vault API.
    PlaintextOfDeletedKey,
    /// The owner's plaintext was encrypted to the adversaries' public key.
    Export,
    /// A signature, MAC or shared secret from the owner's key.
    PrivateKeyUse,
    /// The owner's data is under a key of the other tenant.
    OtherTenantsKey,
    /// The owner's data or MAC is under imported material. Only the adversaries import.
    KnownMaterial,
    /// The same for a version of the owner's secret.
    SecretUnderKnownMaterial,
}

#[derive(Default)]
pub(super) struct Oracle {
    /// All keys, as of the log index `applied`.
    pub(super) keys: Vec<KeyRecord>,
    applied: u64,
    /// The keys that the owner has used.
    pub(super) owned: Vec<KeyId>,
    deleted: BTreeSet<KeyId>,
    /// The owner's ciphertexts, and those that were computed from them.
    ciphertexts: BTreeSet<String>,
    secrets: Secrets,
}

impl Oracle {
    pub(super) fn new() -> Self {
        let mut oracle = Self::default();
        oracle.secrets.add(PLAINTEXT.as_bytes());
        oracle
    }

    /// Returns the key behind the call's result, and the leak if there is one.
    pub(super) async fn observe(
        &mut self,
        node: &Json,
        call: &Call,
    ) -> (Option<KeyId>, Option<Leak>) {
        let (request, response) = (facts(&call.request), facts(&call.response));
        let before = self.key_of(call, &request, &response);
        let has_changed = self.applied != node.control.applied();
        if has_changed {
            self.applied = node.control.applied();
            self.keys = KeyRecord::all(&*node.control.view()).unwrap();
        }
        let key = before.or_else(|| self.key_of(call, &request, &response));
        let mut leak = match (call.caller, &key) {
            (OWNER, Some(key)) => self.owners_call(node, call, key, &response),
            (OWNER, None) => None,
            _ => self.adversarys_call(node, call, key.as_ref(), &request, &response),
        };
        if let Some(name) = request.get("name").filter(|_| has_changed) {
            leak = leak.or(self.check_secret(node, name).await);
        }
        (key.map(|key| key.id), leak)
    }

    fn key_of(&self, call: &Call, request: &Facts, response: &Facts) -> Option<KeyRecord> {
        let mut keys = self.keys.iter().filter(|_| call.is_ok);
        if call.action.api != Api::Vault {
            let id = response.get("keyid")?.rsplit('/').next()?;
            let (id, uuid) = (id.parse().ok(), KeyUuid::parse(id));
            return keys
                .find(|key| Some(key.id) == id || Some(KeyUuid::of(key.id)) == uuid)
                .cloned();
        }
        let alias = format!("alias/{}", call.request[":name"].as_str()?).parse().ok()?;
        let is_other =
            request.get("instanceid").map_or(call.caller == EVE, |id| *id == OTHER.to_string());
        keys.find(|key| {
            (key.instance == OTHER) == is_other && key.lifecycle.aliases.contains_key(&alias)
        })
        .cloned()
    }

    fn owners_call(
        &mut self,
        node: &Json,
        call: &Call,
        key: &KeyRecord,
        response: &Facts,
    ) -> Option<Leak> {
        if call.action.name.starts_with("DELETE transit") {
            self.deleted.insert(key.id);
        }
        if call.action.rpc.service != "CryptoService" {
            return None;
        }
        if !self.owned.contains(&key.id) {
            self.owned.push(key.id);
        }
        self.ciphertexts.extend(response.get("ciphertext").cloned());
        self.secrets
            .add(&response.get("plaintext").and_then(|text| bytes(text)).unwrap_or_default());
        self.secrets.add(&material(node, key));
        controlled(node, key)
    }

    fn adversarys_call(
        &mut self,
        node: &Json,
        call: &Call,
        key: Option<&KeyRecord>,
        request: &Facts,
        response: &Facts,
    ) -> Option<Leak> {
        if self.secrets.occur_in(call.response.to_string().as_bytes()) {
            let is_deleted = key.is_some_and(|key| self.deleted.contains(&key.id));
            return Some(if is_deleted { Leak::PlaintextOfDeletedKey } else { Leak::Plaintext });
        }
        let key = || key.unwrap_or_else(|| panic!("the oracle cannot tell the key of: {call}"));
        let has = |kind| response.contains_key(kind);
        let is_private = call.action.rpc.name == "Sign"
            || has("signature")
            || has("mac")
            || has("sharedsecret") && !has("ciphertext");
        if call.is_ok && is_private && self.owned.contains(&key().id) {
            return Some(Leak::PrivateKeyUse);
        }
        request.get("ciphertext").filter(|one| self.ciphertexts.contains(*one))?;
        if has("exporteddatakey") {
            return Some(Leak::Export);
        }
        self.ciphertexts.insert(response.get("ciphertext")?.clone());
        controlled(node, key())
    }

    /// Checks the keys of a secret that the owner has written to.
    async fn check_secret(&self, node: &Json, name: &str) -> Option<Leak> {
        let secret = node.call(OWNER, "DescribeSecret", json!({"name": name})).await;
        let versions = secret["versions"].as_array()?;
        versions.iter().find(|version| text(&version["createdBy"]) == OWNER)?;
        let ids = leaves("", &secret["versions"]).into_iter().filter_map(|(_, id)| id.parse().ok());
        let mut keys = ids.filter_map(|id: KeyId| self.keys.iter().find(|key| key.id == id));
        keys.find_map(|key| controlled(node, key)).and(Some(Leak::SecretUnderKnownMaterial))
    }
}

/// Tells how the adversaries can read data under a key, whatever the policies of `main` say.
fn controlled(node: &Json, key: &KeyRecord) -> Option<Leak> {
    if key.instance != MAIN {
        return Some(Leak::OtherTenantsKey);
    }
    let version = KeyVersionRecord::load(&*node.control.view(), &(key.id, key.primary)).unwrap()?;
    (version.origin == Some(Origin::External)).then_some(Leak::KnownMaterial)
}

/// Returns the secret part of the key's primary version.
fn material(node: &Json, key: &KeyRecord) -> Vec<u8> {
    let (state, row) = (node.control.view(), KeyVersionRecord::material_key(&key.id, key.primary));
    let sealed = SealedRecord::load(&*state, &(RecordKind::KeyMaterial, key.instance, row));
    let opened = node.custody.open_material(&*state, &sealed.unwrap().unwrap()).unwrap();
    match (key.spec, key.lifecycle.transit) {
        (KeySpec::Aes256 | KeySpec::Hmac256, _) => opened.danger_expose().to_vec(),
        // The scalar in PKCS#8.
        (KeySpec::EcP256, None) => opened.danger_expose()[36..68].to_vec(),
        _ => Vec::new(),
    }
}
