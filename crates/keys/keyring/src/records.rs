//! Encrypts and decrypts records with the keyring.
//!
//! The node that authorized a call encrypts the record before proposing it. Any data node can
//! decrypt the replicated record. The cluster, kind, instance, record key, revision and schema are
//! authenticated, so a record that is moved elsewhere fails to decrypt.

use std::sync::{Arc, MutexGuard, PoisonError};

use ring::rand::SystemRandom;
use twinkeep_core::access_key::{AccessKey, AccessKeyId};
use twinkeep_core::audit::Destination;
use twinkeep_core::ca;
use twinkeep_core::id::{
    ClusterId, DestinationId, Epoch, InstanceId, InstanceKeyVersion, KeyId, KeyVersionNumber,
    Revision,
};
use twinkeep_core::record::{
    InstanceRecord, KeyVersionRecord, Record as _, RecordKind, SealedRecord,
};
use twinkeep_core::state::{Fault, Read};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::record::{self, InvalidRecord, RecordBinding, Wrap, WrapLevel};
use twinkeep_envelope::{ExposeKey, OpenKey, RandomnessFailed, SealError, SecretBytes};
use twinkeep_sysmem::ArenaError;

use crate::instances::InstanceKeys;
use crate::keyring::Keyring;
use crate::label;
use crate::protected::ProtectedKey;

/// The schema of all plaintexts: raw bytes.
const SCHEMA: u16 = 1;

/// Why a record could not be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The key of the instance is not stored.
    #[error("instance {0} has no key of version {1}")]
    NoInstanceKey(InstanceId, InstanceKeyVersion),
    /// The epoch key that wraps the record is not loaded.
    #[error("the record is wrapped by epoch {0}, whose key is not loaded")]
    NoEpochKey(Epoch),
    /// The record is damaged, was moved, or has the wrong wrapping key for its kind.
    #[error("a sealed record of kind {0} cannot be decrypted")]
    Damaged(RecordKind),
    /// Encryption failed.
    #[error("cannot seal the record")]
    Seal(#[from] SealError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessFailed),
    /// The state could not be read.
    #[error("the sealed record could not be read")]
    State(#[from] Fault),
    /// Protected memory is exhausted.
    #[error("cannot allocate protected memory for the key")]
    Memory(#[from] ArenaError),
}

/// The cluster's three CAs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CaName {
    /// Issues the certificates that nodes present to each other.
    Nodes,
    /// Issues the certificates that callers present to nodes.
    Callers,
    /// Issues the certificates that nodes present to callers.
    Endpoints,
}

impl CaName {
    /// All CAs.
    pub const ALL: [Self; 3] = [Self::Nodes, Self::Callers, Self::Endpoints];

    /// Returns the name in the record key; see [`ca::key_id`].
    fn as_str(self) -> &'static str {
        let [nodes, callers, endpoints] = ca::NAMES;
        match self {
            Self::Nodes => nodes,
            Self::Callers => callers,
            Self::Endpoints => endpoints,
        }
    }
}

impl Keyring {
    /// Generates the first key of a new instance, and returns it wrapped by the current epoch key.
    /// The command that creates an instance always has it, but it is stored only in epoch 1.
    pub fn new_instance_key(&self, instance: &InstanceId) -> Result<SealedRecord, RecordError> {
        let key = OpenKey::generate(&SystemRandom::new())?;
        let record_key = InstanceRecord::instance_key(instance, InstanceKeyVersion::FIRST);
        let secret = key.danger_expose();
        self.seal_for_cluster(RecordKind::InstanceKey, record_key, Revision::FIRST, secret)
    }

    /// Wraps the material of a key version with its instance's current key.
    pub fn seal_material(
        &self,
        state: &(impl Read + ?Sized),
        instance: &InstanceRecord,
        (key, number): (&KeyId, KeyVersionNumber),
        revision: Revision,
        material: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        let record_key = KeyVersionRecord::material_key(key, number);
        let record_id = (RecordKind::KeyMaterial, instance.id, record_key);
        self.seal_for_instance(state, record_id, revision, material)
    }

    /// Unwraps the material of a key version.
    pub fn open_material(
        &self,
        state: &(impl Read + ?Sized),
        record: &SealedRecord,
    ) -> Result<SecretBytes, RecordError> {
        self.open_for_instance(state, RecordKind::KeyMaterial, record)
    }

    /// Encrypts the password of an instance's HSM with the instance's current key, at the
    /// instance's revision.
    pub fn seal_credential(
        &self,
        state: &(impl Read + ?Sized),
        instance: &InstanceRecord,
        password: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        self.seal_for_instance(state, credential_id(instance.id), instance.revision, password)
    }

    /// Reads and decrypts the password of an instance's HSM; `None` if none is stored.
    pub fn open_credential(
        &self,
        state: &(impl Read + ?Sized),
        instance: InstanceId,
    ) -> Result<Option<SecretBytes>, RecordError> {
        let record = SealedRecord::load(state, &credential_id(instance))?;
        let open = |record| self.open_for_instance(state, RecordKind::BackendCredential, &record);
        record.map(open).transpose()
    }

    /// Encrypts the secret of an audit destination's bucket with the current epoch key.
    pub fn seal_bucket_secret(
        &self,
        id: DestinationId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        let (kind, _, record_key) = Destination::secret_id(id);
        self.seal_for_cluster(kind, record_key, Revision::FIRST, secret.danger_expose())
    }

    /// Reads and decrypts the secret of an audit destination's bucket; `None` if none is stored.
    pub fn open_bucket_secret(
        &self,
        state: &(impl Read + ?Sized),
        id: DestinationId,
    ) -> Result<Option<SecretBytes>, RecordError> {
        let record = SealedRecord::load(state, &Destination::secret_id(id))?;
        record.map(|record| self.open_for_cluster(&record)).transpose()
    }

    /// Encrypts an AccessKey's secret with the current epoch key.
    pub fn seal_access_key(
        &self,
        id: &AccessKeyId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        let (kind, _, record_key) = AccessKey::secret_id(id);
        self.seal_for_cluster(kind, record_key, Revision::FIRST, secret.danger_expose())
    }

    /// Reads and decrypts an AccessKey's secret; `None` if none is stored.
    pub fn open_access_key(
        &self,
        state: &(impl Read + ?Sized),
        id: &AccessKeyId,
    ) -> Result<Option<SecretBytes>, RecordError> {
        let record = SealedRecord::load(state, &AccessKey::secret_id(id))?;
        record.map(|record| self.open_for_cluster(&record)).transpose()
    }

    /// Encrypts a record again with the current epoch key, or with its instance's key of the
    /// current epoch. The location and the revision stay. The result is decrypted and compared,
    /// because it will replace the only copy.
    pub fn rewrap(
        &self,
        state: &(impl Read + ?Sized),
        record: &SealedRecord,
    ) -> Result<SealedRecord, RecordError> {
        let is_cluster_wide = record.instance == InstanceId::CLUSTER;
        let open = |record: &SealedRecord| match is_cluster_wide {
            true => self.open_for_cluster(record),
            false => self.open_for_instance(state, record.kind, record),
        };
        let plaintext = open(record)?;
        let SealedRecord { kind, instance, record_key, revision, .. } = record.clone();
        let new = match is_cluster_wide {
            true => self.seal_for_cluster(kind, record_key, revision, plaintext.danger_expose()),
            false => {
                self.seal_for_instance(state, (kind, instance, record_key), revision, &plaintext)
            }
        }?;
        if open(&new)?.same_as(&plaintext) { Ok(new) } else { Err(RecordError::Damaged(kind)) }
    }

    /// Encrypts a record with its instance's key of the current epoch.
    fn seal_for_instance(
        &self,
        state: &(impl Read + ?Sized),
        record_id: RecordId,
        revision: Revision,
        plaintext: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        let instance = record_id.1;
        let version = InstanceKeyVersion::new(self.current.get()).expect("an epoch is not zero");
        let key = self.instance_key(state, instance, version)?;
        let wrap = instance_wrap(instance, version);
        seal_record(&*key, &wrap, self.cluster, record_id, revision, plaintext.danger_expose())
    }

    fn open_for_instance(
        &self,
        state: &(impl Read + ?Sized),
        kind: RecordKind,
        record: &SealedRecord,
    ) -> Result<SecretBytes, RecordError> {
        let damaged = |_| RecordError::Damaged(record.kind);
        let found = Wrap::parse(&record.blob).map_err(|_| RecordError::Damaged(record.kind))?;
        let version = InstanceKeyVersion::new(found.version).map_err(damaged)?;
        let wrap = instance_wrap(record.instance, version);
        if record.kind != kind || found != wrap {
            return Err(RecordError::Damaged(record.kind));
        }
        let key = self.instance_key(state, record.instance, version)?;
        open_record(&*key, &wrap, self.cluster, record)
            .map_err(|InvalidRecord| RecordError::Damaged(record.kind))
    }

    /// Wraps a CA's private key with the current epoch key.
    pub fn seal_ca_key(
        &self,
        name: CaName,
        generation: u32,
        revision: Revision,
        private_key: &SecretBytes,
    ) -> Result<SealedRecord, RecordError> {
        let (_, _, record_key) = ca::key_id(name.as_str(), generation);
        let secret = private_key.danger_expose();
        self.seal_for_cluster(RecordKind::AuthorityKey, record_key, revision, secret)
    }

    /// Reads and unwraps a CA's private key; `None` if none is stored.
    pub fn open_ca_key(
        &self,
        state: &(impl Read + ?Sized),
        name: CaName,
        generation: u32,
    ) -> Result<Option<SecretBytes>, RecordError> {
        let record = SealedRecord::load(state, &ca::key_id(name.as_str(), generation))?;
        record.map(|record| self.open_for_cluster(&record)).transpose()
    }

    /// Wipes the cached keys of released instances.
    pub fn forget_released(&self, state: &(impl Read + ?Sized)) -> Result<(), Fault> {
        let cached = self.instance_cache().names();
        for name in cached {
            if InstanceRecord::load(state, &name.0)?.is_some_and(|one| one.is_released()) {
                self.instance_cache().remove(&name);
            }
        }
        Ok(())
    }

    fn instance_key(
        &self,
        state: &(impl Read + ?Sized),
        instance: InstanceId,
        version: InstanceKeyVersion,
    ) -> Result<Arc<ProtectedKey>, RecordError> {
        if let Some(key) = self.instance_cache().get(&(instance, version)) {
            return Ok(key);
        }
        let epoch = Epoch::new(version.get()).expect("a version is not zero");
        let key = if epoch == Epoch::FIRST {
            self.stored_instance_key(state, instance)?
        } else {
            let parent = self.epoch_key(epoch).ok_or(RecordError::NoEpochKey(epoch))?;
            derive(parent, label::INSTANCE, instance.as_bytes())
        };
        let key = Arc::new(ProtectedKey::new(key, &self.arena)?);
        self.instance_cache().insert((instance, version), key.clone());
        Ok(key)
    }

    fn stored_instance_key(
        &self,
        state: &(impl Read + ?Sized),
        instance: InstanceId,
    ) -> Result<OpenKey, RecordError> {
        let version = InstanceKeyVersion::FIRST;
        let record_key = InstanceRecord::instance_key(&instance, version);
        let record_id = (RecordKind::InstanceKey, InstanceId::CLUSTER, record_key);
        let record = SealedRecord::load(state, &record_id)?
            .ok_or(RecordError::NoInstanceKey(instance, version))?;
        let plaintext = self.open_for_cluster(&record)?;
        OpenKey::from_slice(plaintext.danger_expose())
            .ok_or(RecordError::Damaged(RecordKind::InstanceKey))
    }

    /// Encrypts a cluster-wide record with the current epoch key.
    fn seal_for_cluster(
        &self,
        kind: RecordKind,
        record_key: Vec<u8>,
        revision: Revision,
        plaintext: &[u8],
    ) -> Result<SealedRecord, RecordError> {
        let wrap = self.epoch_wrap(self.current);
        let record_id = (kind, InstanceId::CLUSTER, record_key);
        seal_record(self.current_key(), &wrap, self.cluster, record_id, revision, plaintext)
    }

    /// Decrypts a cluster-wide record with the epoch key that its header names.
    fn open_for_cluster(&self, record: &SealedRecord) -> Result<SecretBytes, RecordError> {
        let damaged = || RecordError::Damaged(record.kind);
        let found = Wrap::parse(&record.blob).map_err(|_| damaged())?;
        let epoch = Epoch::new(found.version).map_err(|_| damaged())?;
        let wrap = self.epoch_wrap(epoch);
        if found != wrap {
            return Err(damaged());
        }
        let key = self.epoch_key(epoch).ok_or(RecordError::NoEpochKey(epoch))?;
        open_record(key, &wrap, self.cluster, record).map_err(|InvalidRecord| damaged())
    }

    fn epoch_wrap(&self, epoch: Epoch) -> Wrap {
        let key = *self.cluster.as_bytes();
        Wrap { level: WrapLevel::Epoch, key, version: epoch.get() }
    }

    pub(crate) fn instance_cache(&self) -> MutexGuard<'_, InstanceKeys> {
        // The cache is consistent after every statement of its methods, so poisoning can be
        // ignored.
        self.instances.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn credential_id(instance: InstanceId) -> RecordId {
    (RecordKind::BackendCredential, instance, InstanceRecord::CREDENTIAL_KEY.to_vec())
}

fn instance_wrap(instance: InstanceId, version: InstanceKeyVersion) -> Wrap {
    Wrap { level: WrapLevel::Instance, key: *instance.as_bytes(), version: version.get() }
}

/// Identifies a record: kind, instance and logical record key.
type RecordId = (RecordKind, InstanceId, Vec<u8>);

pub(crate) fn seal_record(
    key: &impl ExposeKey,
    wrap: &Wrap,
    cluster: ClusterId,
    (kind, instance, record_key): RecordId,
    revision: Revision,
    plaintext: &[u8],
) -> Result<SealedRecord, RecordError> {
    let schema = SCHEMA;
    let binding =
        RecordBinding { cluster, kind, instance, record_key: &record_key, revision, schema };
    let blob = record::seal(key, wrap, &binding, plaintext)?;
    Ok(SealedRecord { kind, instance, record_key, revision, schema, blob })
}

pub(crate) fn open_record(
    key: &impl ExposeKey,
    wrap: &Wrap,
    cluster: ClusterId,
    record: &SealedRecord,
) -> Result<SecretBytes, InvalidRecord> {
    let SealedRecord { kind, instance, record_key, revision, schema, blob } = record;
    if *schema != SCHEMA {
        return Err(InvalidRecord);
    }
    let binding = RecordBinding {
        cluster,
        kind: *kind,
        instance: *instance,
        record_key,
        revision: *revision,
        schema: *schema,
    };
    record::open(key, wrap, &binding, blob)
}
