//! Sealing and opening records under the keys of the instances.

use twinkeep_audit::signed::Signer;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::id::{DestinationId, InstanceId, KeyId, KeyVersionNumber};
use twinkeep_core::record::{Digest, InstanceRecord, SealedRecord};
use twinkeep_core::state::Read;
use twinkeep_envelope::{OpenKey, SecretBytes};

use crate::error::CustodyError;

/// Seals and opens records under the instances' keys.
///
/// # What an implementation must do
/// - Refuse everything with [`CustodyError::Sealed`] while the node is sealed.
/// - Bind each sealed record to cluster, kind, instance, record key, revision and schema.
///
/// # What it may do
/// - Open the instance's key from `state` when it is first needed, and keep it.
pub trait KeyCustody: Signer + Send + Sync {
    /// Returns a number that moves with each unsealing; `None` while the node is sealed. A key that
    /// was opened under another number is not used any more.
    fn generation(&self) -> Option<u64>;

    /// Drops the keys that it has kept of instances that are now released.
    fn forget_released(&self, _state: &dyn Read) {}

    /// Seals the first revision of a key version's material under the instance's newest key.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn seal_material(
        &self,
        state: &dyn Read,
        instance: &InstanceRecord,
        version: (&KeyId, KeyVersionNumber),
        material: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError>;

    /// Opens a key version's material.
    ///
    /// # Errors
    /// [`CustodyError`]; [`CustodyError::Damaged`] for a record that does not open.
    fn open_material(
        &self,
        state: &dyn Read,
        record: &SealedRecord,
    ) -> Result<SecretBytes, CustodyError>;

    /// Generates the first key of a new instance and seals it under the cluster's newest epoch key.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn seal_instance_key(
        &self,
        state: &dyn Read,
        instance: InstanceId,
    ) -> Result<SealedRecord, CustodyError>;

    /// Seals the secret of an audit destination's bucket.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn seal_bucket_secret(
        &self,
        id: DestinationId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError>;

    /// Opens that secret; `None` where none is stored.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn open_bucket_secret(
        &self,
        state: &dyn Read,
        id: DestinationId,
    ) -> Result<Option<SecretBytes>, CustodyError>;

    /// Seals the credential of an instance's backend.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn seal_credential(
        &self,
        state: &dyn Read,
        instance: &InstanceRecord,
        credential: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError>;

    /// Opens that credential; `None` where none is stored.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn open_credential(
        &self,
        state: &dyn Read,
        instance: InstanceId,
    ) -> Result<Option<SecretBytes>, CustodyError>;

    /// Seals the secret of an AccessKey.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn seal_access_key(
        &self,
        id: &AccessKeyId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError>;

    /// Opens that secret; `None` where none is stored.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn open_access_key(
        &self,
        state: &dyn Read,
        id: &AccessKeyId,
    ) -> Result<Option<SecretBytes>, CustodyError>;

    /// Seals a record again under the current epoch, with the same location and revision.
    ///
    /// # Errors
    /// [`CustodyError`]; [`CustodyError::Damaged`] for a record that does not open.
    fn rewrap(&self, state: &dyn Read, record: &SealedRecord)
    -> Result<SealedRecord, CustodyError>;

    /// Returns the keyed digest of a request (`twinkeep-request-v1`), the same on every node.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn request_digest(&self, state: &dyn Read, request: &[u8]) -> Result<Digest, CustodyError>;

    /// Returns the key of encrypted page tokens (`twinkeep-page-v1`), the same on every node.
    ///
    /// # Errors
    /// [`CustodyError`].
    fn page_token_key(&self) -> Result<OpenKey, CustodyError>;
}
