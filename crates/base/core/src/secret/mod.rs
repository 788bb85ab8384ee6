//! Secrets: named, versioned values, each encrypted under a key of its instance.

mod change;
mod connection;
mod index;
mod journal;
mod key_version;
mod metadata;
mod outline;
mod rotation;
mod rotation_change;
mod version;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

pub use self::change::{
    Create, History, NewSecret, NewVersion, Precondition, SecretChange, SecretEdit, SecretRefusal,
};
pub use self::connection::{AccountName, AdminUses, Database, DatabaseConnection, DatabaseEngine};
pub use self::index::{KeySecretCount, SecretCount, SecretDue, SecretInstances};
pub use self::journal::JournalEntry;
pub use self::key_version::{DEFAULT_KEY_DESCRIPTION, DEFAULT_KEY_ROTATION_DAYS, VersionUse};
pub use self::metadata::{CUSTOM_METADATA_MAX, Metadata, MetadataChange};
pub use self::rotation::{
    LoginFailure, Phase, Previous, RotationDue, RotationFailure, RotationRequest, RotationTask,
    SecretRotation,
};
pub use self::rotation_change::{
    Intervals, RotationChange, RotationEdit, RotationRefusal, RotationSetup, RotationStep,
};
pub use self::version::{Selection, Version, VersionState};
pub use self::window::{InvalidWindow, RotationWindow};
use crate::checked_text::checked_text;
use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId, Revision, ValueId};
pub use crate::name::secret::{InvalidSecretName, SecretName};
use crate::name::{CallerName, Description};
use crate::record::policy::Policy;
pub use crate::record::secret_settings::{
    SecretSettings, SettingsChange, VERSIONS_DEFAULT, VERSIONS_MAX,
};
use crate::record::{Record, SealedBlob, impl_record};
use crate::state::{Fault, Read, Table};
use crate::tag::Tags;

/// Most bytes of a value.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// Most stages of a secret besides the two built-in ones.
pub const CUSTOM_STAGES_MAX: usize = 7;
/// Most secrets of an instance, whatever its quota.
pub const SECRETS_MAX: u64 = 250_000;
/// Allowed recovery windows.
pub const RECOVERY_DAYS: RangeInclusive<u32> = 7..=30;

checked_text! {
    /// Names a version of a secret.
    VersionId, version_id
}
checked_text! {
    /// A label that marks one version of a secret.
    Stage, stage
}

fn is_word(text: &str, max: usize, symbols: &str) -> bool {
    (1..=max).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c))
}

fn version_id(text: &str) -> Result<String, &'static str> {
    is_word(text, 64, "_.-")
        .then(|| text.to_owned())
        .ok_or("a version id has 1 to 64 letters, digits and `_ . -`")
}

fn stage(text: &str) -> Result<String, &'static str> {
    let built_in =
        [Stage::CURRENT, Stage::PREVIOUS].into_iter().find(|name| name.eq_ignore_ascii_case(text));
    is_word(text, 64, "_.-")
        .then(|| built_in.unwrap_or(text).to_owned())
        .ok_or("a stage has 1 to 64 letters, digits and `_ . -`")
}

impl VersionId {
    /// Returns the id of a version that the caller did not name.
    pub(crate) fn numbered(number: u64) -> Self {
        Self(format!("v{number}"))
    }
}

impl Stage {
    /// The name of [`Self::current`].
    pub const CURRENT: &str = "ACSCurrent";
    const PREVIOUS: &str = "ACSPrevious";

    /// The stage that reads return by default.
    #[must_use]
    pub fn current() -> Self {
        Self(Self::CURRENT.to_owned())
    }

    /// The stage of the version that was current before.
    #[must_use]
    pub fn previous() -> Self {
        Self(Self::PREVIOUS.to_owned())
    }

    /// The stage of a rotation's new version, until that becomes current.
    #[must_use]
    pub fn pending() -> Self {
        Self("ACSPending".to_owned())
    }

    /// Tells whether this is the current stage.
    pub fn is_current(&self) -> bool {
        self.0 == Self::CURRENT
    }

    /// Tells whether this is neither the current nor the previous stage.
    pub fn is_custom(&self) -> bool {
        !self.is_current() && self.0 != Self::PREVIOUS
    }
}

/// A secret without its values. Row of the cluster table: `secret/`, instance id, name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Secret {
    /// Its instance.
    #[n(0)]
    pub instance: InstanceId,
    /// Its name.
    #[n(1)]
    pub name: SecretName,
    /// The id of its first value, or a random one. It tells the secret from an earlier one with the
    /// same name.
    #[n(2)]
    pub origin: ValueId,
    /// The key that encrypts new versions.
    #[n(3)]
    pub key: KeyId,
    /// Its description.
    #[n(4)]
    pub description: Description,
    /// Its tags.
    #[n(5)]
    pub tags: Tags,
    /// Its versions, oldest first.
    #[n(6)]
    pub versions: Vec<Version>,
    /// The version of each stage.
    #[n(7)]
    pub stages: BTreeMap<Stage, VersionId>,
    /// How many versions it has ever had.
    #[n(8)]
    pub versions_added: u64,
    /// Who created it.
    #[n(9)]
    pub created_by: CallerName,
    /// When it was created.
    #[n(10)]
    pub created_ms: UnixMs,
    /// When it last changed.
    #[n(11)]
    pub updated_ms: UnixMs,
    /// Counts its changes.
    #[n(12)]
    pub revision: Revision,
    /// When it is to be deleted.
    #[n(13)]
    pub deletion_ms: Option<UnixMs>,
    /// Its policy.
    #[n(14)]
    pub policy: Option<Box<Policy>>,
    /// Its settings and custom metadata.
    #[cbor(n(15), with = "crate::cbor::omit_default", has_nil)]
    pub metadata: Metadata,
    /// The rotation of its database password.
    #[n(16)]
    pub rotation: Option<Box<SecretRotation>>,
}

impl Secret {
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"secret/";

    fn prefix(instance: InstanceId) -> Vec<u8> {
        [Self::PREFIX, instance.as_bytes()].concat()
    }

    /// Returns the instance in a row of the cluster table, if that is the row of a secret.
    pub(crate) fn instance_of_row(row: &[u8]) -> Option<InstanceId> {
        Some(InstanceId::from_bytes(*row.strip_prefix(Self::PREFIX)?.first_chunk()?))
    }

    /// Reads up to `limit` secrets of an instance whose names have a prefix, ordered by name.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn page(
        state: &(impl Read + ?Sized),
        instance: InstanceId,
        name_prefix: &str,
        after: Option<&SecretName>,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let (prefix, from) = Self::page_start(instance, name_prefix, after);
        Self::list(state, &prefix, &from, limit)
    }

    /// Returns the prefix of a page's rows, and the first row that it can have.
    fn page_start(
        instance: InstanceId,
        name_prefix: &str,
        after: Option<&SecretName>,
    ) -> (Vec<u8>, Vec<u8>) {
        let from = after.map(|name| [Self::row(&(instance, name.clone())), vec![0]].concat());
        let prefix = [Self::prefix(instance).as_slice(), name_prefix.as_bytes()].concat();
        (prefix, from.unwrap_or_default())
    }

    /// Returns a version.
    ///
    /// # Errors
    /// [`SecretRefusal::NoVersion`].
    pub fn version(&self, id: &VersionId) -> Result<&Version, SecretRefusal> {
        self.versions
            .iter()
            .find(|version| version.id == *id)
            .ok_or_else(|| SecretRefusal::NoVersion(self.name.clone(), id.clone()))
    }

    /// Returns the version of a stage.
    ///
    /// # Errors
    /// [`SecretRefusal::NoStage`].
    pub fn staged(&self, stage: &Stage) -> Result<&Version, SecretRefusal> {
        self.version(
            self.stages
                .get(stage)
                .ok_or_else(|| SecretRefusal::NoStage(self.name.clone(), stage.clone()))?,
        )
    }

    /// Returns the stages of a version.
    pub fn stages_of(&self, version: &VersionId) -> impl Iterator<Item = &Stage> {
        self.stages.iter().filter(move |(_, id)| *id == version).map(|(stage, _)| stage)
    }

    /// Returns the keys that it uses: those of its versions, and the one for later versions.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<KeyId> {
        self.stored_versions().map(|version| version.key).chain([self.key]).collect()
    }

    /// Fails if it is scheduled for deletion.
    ///
    /// # Errors
    /// [`SecretRefusal::PendingDeletion`].
    pub fn check_active(&self) -> Result<(), SecretRefusal> {
        self.deletion_ms.map_or(Ok(()), |_| Err(SecretRefusal::PendingDeletion(self.name.clone())))
    }
}

impl Record for Secret {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, SecretName);

    fn row((instance, name): &Self::Id) -> Vec<u8> {
        [Self::prefix(*instance).as_slice(), name.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.name.clone()))
    }
}

/// The encrypted value of one version. It never changes. Row of the cluster table: `secret-value/`,
/// id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Value {
    /// Its id, generated by the proposer.
    #[n(0)]
    pub id: ValueId,
    /// Its data key, as a ciphertext of the version's key.
    #[n(1)]
    pub data_key: SealedBlob,
    /// The value under the data key.
    #[n(2)]
    pub ciphertext: SealedBlob,
}

impl Value {
    /// Returns the bytes that bind a value to its secret.
    #[must_use]
    pub fn binding(instance: InstanceId, name: &SecretName, id: ValueId) -> Vec<u8> {
        [instance.as_bytes().as_slice(), id.as_bytes(), name.as_str().as_bytes()].concat()
    }
}

impl_record!(Value in Cluster, id: ValueId => [b"secret-value/", id.as_bytes()]);
