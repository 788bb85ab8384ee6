//! The unsealed keyring: root key, epoch keys, and the instance keys in use.
//!
//! | key          | wrapped by            | wrapping key is identified by         | record kind   |
//! |--------------|-----------------------|---------------------------------------|---------------|
//! | root key     | seal key, level 0     | seal id, version 1                    | `RootKey`     |
//! | epoch key    | root key, level 1     | derived id of the root key, version 1 | `EpochKey`    |
//! | instance key | epoch key, level 2    | cluster id, epoch                     | `InstanceKey` |
//! | key material | instance key, level 3 | instance id, instance key version     | `KeyMaterial` |
//!
//! An instance key's version is its epoch. Only version 1 is a record; later versions are derived
//! from their epoch key, so that a root key rotation replaces them all at once.
//!
//! CA keys and other cluster-wide secrets are wrapped by the epoch key. All plaintexts are raw
//! bytes (schema 1); root, epoch and instance keys have 32 bytes.
//!
//! Root, epoch and instance keys are held in protected memory, and leave it only inside the
//! functions that wrap and derive. Dropping the keyring wipes them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use ring::rand::{SecureRandom, SystemRandom};
use twinkeep_core::id::{ClusterId, Epoch, InstanceId, Revision};
use twinkeep_core::record::{ClusterRecord, CommandKey, Record as _, RecordKind, SealedRecord};
use twinkeep_core::state::{Fault, Read};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::record::{Wrap, WrapLevel};
use twinkeep_envelope::{ExposeKey as _, OpenKey, RandomnessFailed};
use twinkeep_sysmem::{Arena, ArenaError};

use crate::instances::{INSTANCE_KEYS_MAX, InstanceKeys};
use crate::label;
use crate::protected::ProtectedKey;
use crate::records::{RecordError, open_record, seal_record};
use crate::seal::SealKey;
use crate::signing;

/// Maximum number of epoch keys in a cluster.
pub const EPOCHS_MAX: usize = 16;

/// Why the stored keyring could not be unsealed.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    /// This node has no cluster state yet.
    #[error("this node has not received the cluster's records yet")]
    NotInitialized,
    /// No root key is stored under this seal.
    #[error("no root key is stored under this seal")]
    NoRootKey,
    /// A key's record cannot be decrypted, although its wrapping key is correct.
    #[error("the keyring is damaged: the {0} cannot be decrypted")]
    Damaged(&'static str),
    /// The root key is not the one that wraps this cluster's epoch keys.
    #[error("the root key belongs to another keyring")]
    OtherRootKey,
    /// The key of the current epoch is missing.
    #[error("the key of epoch {0} is missing")]
    NoEpochKey(Epoch),
    /// The command key recorded for an epoch differs from the key derived from its epoch key.
    #[error("the recorded command key of epoch {0} does not belong to its epoch key")]
    OtherCommandKey(Epoch),
    /// There are more epoch keys than any release creates.
    #[error("there are more than {EPOCHS_MAX} epoch keys")]
    TooManyEpochs,
    /// The state could not be read.
    #[error("the stored keyring could not be read")]
    State(#[from] Fault),
    /// Protected memory is exhausted.
    #[error("cannot allocate protected memory for the keys")]
    Memory(#[from] ArenaError),
}

/// Why a new keyring could not be generated.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessFailed),
    /// Protected memory is exhausted.
    #[error("cannot allocate protected memory for the keys")]
    Memory(#[from] ArenaError),
}

/// The keys of an unsealed data node.
pub struct Keyring {
    pub(crate) cluster: ClusterId,
    pub(crate) current: Epoch,
    root: ProtectedKey,
    pub(crate) epochs: BTreeMap<Epoch, ProtectedKey>,
    pub(crate) instances: Mutex<InstanceKeys>,
    pub(crate) arena: Arena,
}

impl Keyring {
    /// Slots of protected memory that a keyring needs: one for each key that it can hold, plus
    /// spares for instance keys that are evicted from the cache while calls still use them.
    pub const SLOTS: usize = 1 + EPOCHS_MAX + INSTANCE_KEYS_MAX + 64;

    /// Generates the root key and the first epoch key of a new cluster.
    pub fn generate(cluster: ClusterId, arena: Arena) -> Result<Self, GenerateError> {
        let random = SystemRandom::new();
        let generate_key = |random: &dyn SecureRandom| {
            Ok::<_, GenerateError>(ProtectedKey::new(OpenKey::generate(random)?, &arena)?)
        };
        let (root, epoch) = (generate_key(&random)?, generate_key(&random)?);
        let epochs = BTreeMap::from([(Epoch::FIRST, epoch)]);
        Ok(Self::new(cluster, Epoch::FIRST, root, epochs, arena))
    }

    /// Unseals the stored keyring with the key of one of its seals.
    pub fn open(
        state: &(impl Read + ?Sized),
        key: &SealKey,
        arena: Arena,
    ) -> Result<Self, UnsealError> {
        let cluster = ClusterRecord::load(state, &())?.ok_or(UnsealError::NotInitialized)?;
        let id = (RecordKind::RootKey, InstanceId::CLUSTER, key.id().0.to_vec());
        let record = SealedRecord::load(state, &id)?.ok_or(UnsealError::NoRootKey)?;
        Self::with_root(state, &cluster, open_root(key, cluster.id, &record)?, arena)
    }

    /// Unseals the stored keyring with the root key itself, as received when joining or recovered
    /// from a recovery bundle.
    pub fn open_with_root(
        state: &(impl Read + ?Sized),
        root: OpenKey,
        arena: Arena,
    ) -> Result<Self, UnsealError> {
        let cluster = ClusterRecord::load(state, &())?.ok_or(UnsealError::NotInitialized)?;
        Self::with_root(state, &cluster, root, arena)
    }

    fn with_root(
        state: &(impl Read + ?Sized),
        cluster: &ClusterRecord,
        root: OpenKey,
        arena: Arena,
    ) -> Result<Self, UnsealError> {
        let prefix = SealedRecord::kind_prefix(RecordKind::EpochKey);
        let records = SealedRecord::list(state, &prefix, &[], EPOCHS_MAX + 1)?;
        let public =
            *cluster.command_key(cluster.epoch).ok_or(UnsealError::NoEpochKey(cluster.epoch))?;
        let current = CommandKey { epoch: cluster.epoch, public };
        Self::from_records(cluster.id, &current, &records, root, arena)
    }

    /// Unwraps the epoch keys among `records`, and checks the current one against its command key.
    pub(crate) fn from_records(
        cluster: ClusterId,
        current: &CommandKey,
        records: &[SealedRecord],
        root: OpenKey,
        arena: Arena,
    ) -> Result<Self, UnsealError> {
        let records = records.iter().filter(|record| record.kind == RecordKind::EpochKey);
        if records.clone().count() > EPOCHS_MAX {
            return Err(UnsealError::TooManyEpochs);
        }
        let wrap = root_wrap(&root, cluster);
        let mut epochs = BTreeMap::new();
        for record in records {
            let (epoch, key) = open_epoch(&root, &wrap, cluster, record)?;
            epochs.insert(epoch, ProtectedKey::new(key, &arena)?);
        }
        let key = epochs.get(&current.epoch).ok_or(UnsealError::NoEpochKey(current.epoch))?;
        if signing::public_key(key, cluster, current.epoch) != current.public {
            return Err(UnsealError::OtherCommandKey(current.epoch));
        }
        let root = ProtectedKey::new(root, &arena)?;
        Ok(Self::new(cluster, current.epoch, root, epochs, arena))
    }

    pub(crate) fn new(
        cluster: ClusterId,
        current: Epoch,
        root: ProtectedKey,
        epochs: BTreeMap<Epoch, ProtectedKey>,
        arena: Arena,
    ) -> Self {
        Self { cluster, current, root, epochs, instances: Mutex::default(), arena }
    }

    /// Returns the cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the current epoch, whose keys wrap and sign.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.current
    }

    /// Returns the public key that verifies commands of the current epoch.
    #[must_use]
    pub fn command_key(&self) -> CommandKey {
        let public = signing::public_key(self.current_key(), self.cluster, self.current);
        CommandKey { epoch: self.current, public }
    }

    /// Wraps the root key with a seal's key. The first record under a seal has revision 1.
    pub fn seal_root(
        &self,
        key: &SealKey,
        revision: Revision,
    ) -> Result<SealedRecord, RecordError> {
        let record_id = (RecordKind::RootKey, InstanceId::CLUSTER, key.id().0.to_vec());
        let plaintext = self.root.danger_expose();
        seal_record(key.key(), &key.wrap(), self.cluster, record_id, revision, plaintext)
    }

    /// Wraps all epoch keys with the root key, each at the given revision.
    pub fn seal_epochs(&self, revision: Revision) -> Result<Vec<SealedRecord>, RecordError> {
        let wrap = root_wrap(&self.root, self.cluster);
        let seal = |(epoch, key): (&Epoch, &ProtectedKey)| {
            let record_key = epoch.get().to_be_bytes().to_vec();
            let record_id = (RecordKind::EpochKey, InstanceId::CLUSTER, record_key);
            seal_record(&self.root, &wrap, self.cluster, record_id, revision, key.danger_expose())
        };
        self.epochs.iter().map(seal).collect()
    }

    pub(crate) fn root(&self) -> &ProtectedKey {
        &self.root
    }

    pub(crate) fn epoch_key(&self, epoch: Epoch) -> Option<&ProtectedKey> {
        self.epochs.get(&epoch)
    }

    pub(crate) fn current_key(&self) -> &ProtectedKey {
        self.epoch_key(self.current)
            .expect("a keyring without its current epoch is never constructed")
    }
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyring")
            .field("cluster", &self.cluster)
            .field("epoch", &self.current)
            .finish_non_exhaustive()
    }
}

/// Returns the wrap header of records under a root key. Its id is derived from the key, so that a
/// record under another root key can be distinguished from a damaged record.
fn root_wrap(root: &impl twinkeep_envelope::ExposeKey, cluster: ClusterId) -> Wrap {
    let id = derive(root, label::ROOT_ID, cluster.as_bytes());
    let key = *id.danger_expose().first_chunk().expect("a key has 32 bytes");
    Wrap { level: WrapLevel::Root, key, version: 1 }
}

fn open_epoch(
    root: &OpenKey,
    wrap: &Wrap,
    cluster: ClusterId,
    record: &SealedRecord,
) -> Result<(Epoch, OpenKey), UnsealError> {
    const DAMAGED: UnsealError = UnsealError::Damaged("epoch key");
    match Wrap::parse(&record.blob) {
        Ok(found) if found.level == WrapLevel::Root && found.key != wrap.key => {
            return Err(UnsealError::OtherRootKey);
        }
        Ok(_) => {}
        Err(_) => return Err(DAMAGED),
    }
    let plaintext = open_record(root, wrap, cluster, record).map_err(|_| DAMAGED)?;
    let key = OpenKey::from_slice(plaintext.danger_expose()).ok_or(DAMAGED)?;
    let number = record.record_key.as_slice().try_into().map_err(|_| DAMAGED)?;
    let epoch = Epoch::new(u32::from_be_bytes(number)).map_err(|_| DAMAGED)?;
    Ok((epoch, key))
}

/// Unwraps the root key from its record under a seal.
pub(crate) fn open_root(
    key: &SealKey,
    cluster: ClusterId,
    record: &SealedRecord,
) -> Result<OpenKey, UnsealError> {
    open_record(key.key(), &key.wrap(), cluster, record)
        .ok()
        .and_then(|root| OpenKey::from_slice(root.danger_expose()))
        .ok_or(UnsealError::Damaged("root key"))
}
