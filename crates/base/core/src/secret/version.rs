//! The versions of a secret: their numbers and states.

use super::{Secret, SecretRefusal, Stage, VersionId};
use crate::clock::UnixMs;
use crate::id::{KeyId, ValueId};
use crate::name::CallerName;

/// One version of a secret.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Version {
    /// Its id.
    #[n(0)]
    pub id: VersionId,
    /// Where its value is, unless it is destroyed.
    #[n(1)]
    pub value: ValueId,
    /// The key that encrypts it, unless it is destroyed.
    #[n(2)]
    pub key: KeyId,
    /// Whether its writer marked it as binary.
    #[n(3)]
    pub binary: bool,
    /// Who added it.
    #[n(4)]
    pub created_by: CallerName,
    /// When it was added.
    #[n(5)]
    pub created_ms: UnixMs,
    /// Its number, stored from cluster version 20. Read it with [`Secret::numbered`].
    #[n(6)]
    pub number: Option<u64>,
    /// Its state, as far as that does not depend on the time.
    #[cbor(n(7), with = "crate::cbor::omit_default", has_nil)]
    pub state: VersionState,
    /// When it was or will be deleted.
    #[n(8)]
    pub deletion_ms: Option<UnixMs>,
}

/// Whether a version can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum VersionState {
    /// It can be read.
    #[default]
    #[n(1)]
    Active,
    /// It cannot be read until it is undeleted.
    #[n(2)]
    Deleted,
    /// Its value is erased.
    #[n(3)]
    Destroyed,
}

/// Some versions of a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Selection {
    /// By id. They must exist.
    #[n(0)]
    pub ids: Vec<VersionId>,
    /// By number, where they exist.
    #[n(1)]
    pub numbers: Vec<u64>,
    /// The current version, if there is one.
    #[n(2)]
    pub current: bool,
}

impl Version {
    /// Returns its state at a time. A slow clock does not undo an explicit deletion.
    #[must_use]
    pub fn state_at(&self, now: UnixMs) -> VersionState {
        match self.state {
            VersionState::Active if self.deletion_ms.is_some_and(|at| at <= now) => {
                VersionState::Deleted
            }
            state => state,
        }
    }

    /// Tells whether its value is stored.
    #[must_use]
    pub fn has_value(&self) -> bool {
        self.state != VersionState::Destroyed
    }
}

impl Secret {
    /// Returns the versions with their numbers, which ascend and never exceed `versions_added`.
    ///
    /// A version from before cluster version 20 has the number in its id `vN` if that keeps both
    /// rules, and otherwise the next one.
    pub fn numbered(&self) -> impl Iterator<Item = (u64, &Version)> {
        let mut last = 0_u64;
        self.versions.iter().enumerate().map(move |(index, version)| {
            last = version.number.unwrap_or_else(|| {
                let later = (self.versions.len() - index - 1) as u64;
                let free = last.saturating_add(1)..=self.versions_added.saturating_sub(later);
                let in_id =
                    version.id.as_str().strip_prefix('v').and_then(|n| n.parse::<u64>().ok());
                in_id.filter(|number| free.contains(number)).unwrap_or(*free.start())
            });
            (last, version)
        })
    }

    /// Returns the number of one of its versions.
    #[must_use]
    pub fn number_of(&self, version: &Version) -> u64 {
        let derived =
            || self.numbered().find(|(_, one)| one.id == version.id).map(|(number, _)| number);
        version.number.or_else(derived).unwrap_or(0)
    }

    /// Returns the version with a number.
    ///
    /// # Errors
    /// [`SecretRefusal::NoVersion`].
    pub fn by_number(&self, wanted: u64) -> Result<&Version, SecretRefusal> {
        let found = self.numbered().find(|(number, _)| *number == wanted);
        found
            .map(|(_, version)| version)
            .ok_or_else(|| SecretRefusal::NoVersion(self.name.clone(), VersionId::numbered(wanted)))
    }

    /// Returns the current version.
    ///
    /// # Errors
    /// [`SecretRefusal::NoValue`].
    pub fn current(&self) -> Result<&Version, SecretRefusal> {
        self.staged(&Stage::current()).map_err(|_| SecretRefusal::NoValue(self.name.clone()))
    }

    /// Returns the versions that are not destroyed.
    pub fn stored_versions(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.has_value())
    }

    /// Returns the selected versions, oldest first.
    pub fn selected(&self, selection: &Selection) -> impl Iterator<Item = &Version> {
        let current = self.stages.get(&Stage::current()).filter(|_| selection.current);
        self.numbered()
            .filter(move |(number, Version { id, .. })| {
                selection.numbers.contains(number)
                    || selection.ids.contains(id)
                    || current == Some(id)
            })
            .map(|(_, version)| version)
    }
}
