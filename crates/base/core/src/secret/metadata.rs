//! A secret's settings and custom metadata.

use std::collections::BTreeMap;

use super::{SecretName, SecretSettings, SettingsChange};
use crate::record::InstanceRecord;

/// Most entries of a secret's custom metadata.
pub const CUSTOM_METADATA_MAX: usize = 64;

/// Settings and custom metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Metadata {
    /// The secret's own settings.
    #[n(0)]
    pub settings: SecretSettings,
    /// Free text for its readers.
    #[n(1)]
    pub custom: BTreeMap<String, String>,
}

/// A change of [`Metadata`].
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct MetadataChange {
    /// New settings.
    #[n(0)]
    pub settings: SettingsChange,
    /// Whether all custom metadata is removed first.
    #[n(1)]
    pub clear_custom: bool,
    /// Entries to set. An empty value removes its entry.
    #[n(2)]
    pub custom: BTreeMap<String, String>,
}

impl InstanceRecord {
    /// Returns the default settings of the mount that a secret's name belongs to.
    #[must_use]
    pub fn secret_defaults(&self, name: &SecretName) -> SecretSettings {
        let covers = |prefix: String| match prefix.is_empty() {
            true => !name.as_str().starts_with('@'),
            false => name.as_str().starts_with(&prefix),
        };
        // Defaults outlive their mount, so one path can be inside another. The longer one sorts
        // last.
        let mut all = self.settings.properties.secret_defaults.iter();
        all.rfind(|(mount, _)| covers(mount.secret_prefix()))
            .map(|(_, settings)| *settings)
            .unwrap_or_default()
    }
}
