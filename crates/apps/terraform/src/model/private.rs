//! The provider's own data about a resource, which Terraform stores beside its state as JSON.
//!
//! The cluster normalizes policy documents, URLs and fingerprints. Instead of repeating its rules,
//! the provider records how each configured value came back. While the cluster still returns that
//! spelling, the value has not drifted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::plan::Change;
use super::schema::{Attribute, Type};
use crate::Value;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Private {
    /// The cluster and incarnation to which `state_index` applies.
    pub(crate) cluster: Option<(String, u64)>,
    /// Raft log index of the last apply. A node behind it might report a new key as missing.
    pub(crate) state_index: u64,
    /// The state of a replacement that exists, while the old resource is not deleted yet.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub(crate) successor: Value,
    /// By attribute path.
    spellings: BTreeMap<String, Spelling>,
}

#[derive(Deserialize, Serialize)]
struct Spelling {
    configured: Value,
    stored: Value,
}

impl Private {
    /// New and imported resources have no private data.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("no unknown value is recorded")
    }

    /// Records the spellings in the blocks that `change` wrote.
    pub(crate) fn record(
        &mut self,
        parent: &str,
        attributes: &[Attribute],
        change: Change<'_>,
        observed: &Value,
    ) {
        for attribute in attributes.iter().filter(|_| change.old != change.new) {
            let (name, path) = (attribute.name, format!("{parent}/{}", attribute.name));
            let (old, new) = (&change.old[name], &change.new[name]);
            if let Type::Block(inner) = &attribute.kind {
                self.record(&path, inner, Change { old, new }, &observed[name]);
            } else if attribute.normalized && !new.has_unknown() {
                let spelling = Spelling { configured: new.clone(), stored: observed[name].clone() };
                self.spellings.insert(path, spelling);
            }
        }
    }

    /// Replaces the cluster's spellings with the configured ones.
    pub(crate) fn respell(&self, path: &str, observed: &mut Value) {
        if let Value::Map(entries) = observed {
            for (name, value) in entries {
                self.respell(&format!("{path}/{name}"), value);
            }
        } else if let Some(spelling) = self.spellings.get(path)
            && spelling.stored == *observed
        {
            observed.clone_from(&spelling.configured);
        }
    }
}
