//! Seals records by the real envelope, all under one key: the hierarchy above is the keyring's
//! matter.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use twinkeep_audit::signed::{PublicKey, Signer};
use twinkeep_core::access_key::{AccessKey, AccessKeyId};
use twinkeep_core::audit::Destination;
use twinkeep_core::id::{
    DestinationId, Epoch, InstanceId, InstanceKeyVersion, KeyId, KeyVersionNumber, Revision,
};
use twinkeep_core::record::{
    Digest, InstanceRecord, KeyVersionRecord, Record as _, RecordKind, SealedBlob, SealedRecord,
};
use twinkeep_core::state::Read;
use twinkeep_envelope::record::{RecordBinding, Wrap, WrapLevel};
use twinkeep_envelope::{OpenKey, SecretBytes};
use twinkeep_pipeline::ports::{CustodyError, KeyCustody};

use super::CLUSTER;

type Hook = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(crate) struct TestCustody {
    /// Odd while sealed.
    seals: AtomicU64,
    /// How often the root key was switched.
    switches: AtomicU32,
    /// Runs once, before the next key is opened.
    while_opening: Mutex<Option<Hook>>,
    /// Runs once, after the next key was opened.
    after_opening: Mutex<Option<Hook>>,
    pub(crate) opened: AtomicU64,
}

fn wrap(epoch: u32) -> Wrap {
    Wrap { level: WrapLevel::Instance, key: [0x30; 16], version: epoch }
}

impl TestCustody {
    pub(crate) fn seal(&self) {
        self.seals.fetch_or(1, Ordering::AcqRel);
    }

    pub(crate) fn unseal(&self) {
        let seals = self.seals.load(Ordering::Acquire);
        self.seals.store((seals | 1) + 1, Ordering::Release);
    }

    /// Seals further records under this epoch.
    pub(crate) fn follow(&self, epoch: Epoch) {
        self.switches.store(epoch.get() - 1, Ordering::Release);
    }

    fn epoch(&self) -> u32 {
        self.switches.load(Ordering::Acquire) + 1
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.generation().is_none()
    }

    pub(crate) fn while_opening(&self, hook: impl FnOnce() + Send + 'static) {
        *self.while_opening.lock() = Some(Box::new(hook));
    }

    pub(crate) fn after_opening(&self, hook: impl FnOnce() + Send + 'static) {
        *self.after_opening.lock() = Some(Box::new(hook));
    }

    fn key(&self) -> Result<OpenKey, CustodyError> {
        if self.is_sealed() {
            return Err(CustodyError::Sealed);
        }
        Ok(OpenKey::build(|bytes| bytes.fill(0x42)))
    }

    pub(crate) fn seal_record(
        &self,
        kind: RecordKind,
        instance: InstanceId,
        record_key: Vec<u8>,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        self.seal_in(self.epoch(), (kind, instance, record_key), secret)
    }

    /// Seals the first revision of a record under an epoch.
    pub(crate) fn seal_in(
        &self,
        epoch: u32,
        (kind, instance, record_key): (RecordKind, InstanceId, Vec<u8>),
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let blank = SealedBlob::from_envelope(Vec::new());
        let record = SealedRecord {
            kind,
            instance,
            record_key,
            revision: Revision::FIRST,
            schema: 1,
            blob: blank,
        };
        self.fill(record, epoch, secret)
    }

    fn fill(
        &self,
        mut record: SealedRecord,
        epoch: u32,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let sealed = twinkeep_envelope::record::seal(
            &self.key()?,
            &wrap(epoch),
            &binding(&record),
            secret.danger_expose(),
        );
        record.blob = sealed.map_err(|error| CustodyError::Failed(error.into()))?;
        Ok(record)
    }
}

fn binding(record: &SealedRecord) -> RecordBinding<'_> {
    RecordBinding {
        cluster: CLUSTER,
        kind: record.kind,
        instance: record.instance,
        record_key: &record.record_key,
        revision: record.revision,
        schema: record.schema,
    }
}

impl Signer for TestCustody {
    fn sign(&self, _: &[u8]) -> Option<(PublicKey, [u8; 64])> {
        self.generation().map(|_| (PublicKey([7; 32]), [0; 64]))
    }
}

impl KeyCustody for TestCustody {
    fn seal_bucket_secret(
        &self,
        id: DestinationId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let (kind, instance, record_key) = Destination::secret_id(id);
        self.seal_record(kind, instance, record_key, secret)
    }

    fn open_bucket_secret(
        &self,
        state: &dyn Read,
        id: DestinationId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        SealedRecord::load(state, &Destination::secret_id(id))?
            .map(|record| self.open_material(state, &record))
            .transpose()
    }

    fn seal_credential(
        &self,
        _: &dyn Read,
        instance: &InstanceRecord,
        credential: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        self.seal_record(
            RecordKind::BackendCredential,
            instance.id,
            InstanceRecord::CREDENTIAL_KEY.to_vec(),
            credential,
        )
    }

    fn open_credential(
        &self,
        state: &dyn Read,
        instance: InstanceId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        SealedRecord::load(
            state,
            &(RecordKind::BackendCredential, instance, InstanceRecord::CREDENTIAL_KEY.to_vec()),
        )?
        .map(|record| self.open_material(state, &record))
        .transpose()
    }

    fn seal_access_key(
        &self,
        id: &AccessKeyId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let (kind, instance, record_key) = AccessKey::secret_id(id);
        self.seal_record(kind, instance, record_key, secret)
    }

    fn open_access_key(
        &self,
        state: &dyn Read,
        id: &AccessKeyId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        SealedRecord::load(state, &AccessKey::secret_id(id))?
            .map(|record| self.open_material(state, &record))
            .transpose()
    }

    fn generation(&self) -> Option<u64> {
        let seals = self.seals.load(Ordering::Acquire);
        seals.is_multiple_of(2).then_some(seals)
    }

    fn seal_material(
        &self,
        _: &dyn Read,
        instance: &InstanceRecord,
        (key, number): (&KeyId, KeyVersionNumber),
        material: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let record_key = KeyVersionRecord::material_key(key, number);
        self.seal_record(RecordKind::KeyMaterial, instance.id, record_key, material)
    }

    fn open_material(
        &self,
        _: &dyn Read,
        record: &SealedRecord,
    ) -> Result<SecretBytes, CustodyError> {
        let hook = self.while_opening.lock().take();
        if let Some(hook) = hook {
            hook();
        }
        self.opened.fetch_add(1, Ordering::Relaxed);
        let key = self.key()?;
        let wrap = wrap(record.blob.epoch().unwrap_or(1));
        let opened = twinkeep_envelope::record::open(&key, &wrap, &binding(record), &record.blob);
        let hook = self.after_opening.lock().take();
        if let Some(hook) = hook {
            hook();
        }
        opened.map_err(|error| CustodyError::Damaged(error.into()))
    }

    fn seal_instance_key(
        &self,
        _: &dyn Read,
        instance: InstanceId,
    ) -> Result<SealedRecord, CustodyError> {
        let record_key = InstanceRecord::instance_key(&instance, InstanceKeyVersion::FIRST);
        let secret = SecretBytes::copy_of(&[7; 32]);
        self.seal_record(RecordKind::InstanceKey, InstanceId::CLUSTER, record_key, &secret)
    }

    fn rewrap(
        &self,
        state: &dyn Read,
        record: &SealedRecord,
    ) -> Result<SealedRecord, CustodyError> {
        self.fill(record.clone(), self.epoch(), &self.open_material(state, record)?)
    }

    fn request_digest(&self, _: &dyn Read, request: &[u8]) -> Result<Digest, CustodyError> {
        let mut digest = [0; 32];
        digest[..4].copy_from_slice(&crc32c::crc32c(request).to_be_bytes());
        digest[4..8].copy_from_slice(&(self.epoch() - 1).to_be_bytes());
        Ok(Digest(digest))
    }

    fn page_token_key(&self) -> Result<OpenKey, CustodyError> {
        self.key()
    }
}
