//! How secrets keep their versions: part of a secret's record, and of its instance's as defaults.

use std::num::NonZeroU32;

use crate::clock::UnixMs;

/// How many versions a secret keeps unless its settings say otherwise.
pub const VERSIONS_DEFAULT: usize = 10;
/// Most versions of a secret. Every change rewrites the record that lists them.
pub const VERSIONS_MAX: usize = 256;

/// The settings of a secret, or the defaults of a mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SecretSettings {
    /// How many versions are kept.
    #[n(0)]
    pub max_versions: Option<NonZeroU32>,
    /// Whether a new version needs compare-and-set.
    #[n(1)]
    pub cas_required: bool,
    /// How long a new version can be read.
    #[n(2)]
    pub delete_after_seconds: Option<NonZeroU32>,
}

/// New values of [`SecretSettings`]. `None` keeps a value, and 0 resets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct SettingsChange {
    /// How many versions are kept.
    #[n(0)]
    pub max_versions: Option<u32>,
    /// Whether a new version needs compare-and-set.
    #[n(1)]
    pub cas_required: Option<bool>,
    /// How long a new version can be read.
    #[n(2)]
    pub delete_after_seconds: Option<u32>,
}

impl SecretSettings {
    /// Returns the settings after a change.
    #[must_use]
    pub fn changed(self, change: SettingsChange) -> Self {
        Self {
            max_versions: change.max_versions.map_or(self.max_versions, NonZeroU32::new),
            cas_required: change.cas_required.unwrap_or(self.cas_required),
            delete_after_seconds: change
                .delete_after_seconds
                .map_or(self.delete_after_seconds, NonZeroU32::new),
        }
    }

    /// Combines a secret's settings with its mount's, as Vault does.
    #[must_use]
    pub fn with(self, defaults: Self) -> Self {
        let periods = [self.delete_after_seconds, defaults.delete_after_seconds];
        Self {
            max_versions: self.max_versions.max(defaults.max_versions),
            cas_required: self.cas_required || defaults.cas_required,
            delete_after_seconds: periods.into_iter().flatten().min(),
        }
    }

    /// Returns how many versions a write keeps.
    #[must_use]
    pub fn versions_kept(self) -> usize {
        self.max_versions.map_or(VERSIONS_DEFAULT, |max| (max.get() as usize).min(VERSIONS_MAX))
    }

    /// Returns when a version that is added or undeleted now counts as deleted.
    pub(crate) fn deletion_ms(self, now: UnixMs) -> Option<UnixMs> {
        self.delete_after_seconds.map(|seconds| now.saturating_add(u64::from(seconds.get()) * 1000))
    }
}
