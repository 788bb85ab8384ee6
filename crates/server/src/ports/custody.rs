//! Encrypts and decrypts records with the node's keyring.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::id::{
    DestinationId, Epoch, Incarnation, InstanceId, KeyId, KeyVersionNumber, NodeId, Revision,
};
use twinkeep_core::record::{CommandKey, Digest, InstanceRecord, Record as _, SealedRecord};
use twinkeep_core::signing::Purpose;
use twinkeep_core::state::Read;
use twinkeep_envelope::{OpenKey, SecretBytes};
use twinkeep_keyring::{Keyring, KeyringSlot, RecordError};
use twinkeep_pipeline::ports::{CustodyError, KeyCustody};
use twinkeep_raft::CommandSigner;

/// Holds the node's keyring while the node is unsealed, and signs and encrypts with it.
#[derive(Debug)]
pub(crate) struct NodeCustody {
    slot: KeyringSlot,
    /// Held while `slot` changes, so that no keyring outlasts its epoch.
    succession: Mutex<Succession>,
    generation: AtomicU64,
    incarnation: Incarnation,
    node: NodeId,
}

/// What the custody knows of root key rotations.
#[derive(Debug, Default)]
struct Succession {
    /// The keyring of the next epoch, and its command key. Only while unsealed.
    staged: Option<(CommandKey, Arc<Keyring>)>,
    /// The newest epoch that the state machine has reported.
    followed: Option<Epoch>,
    /// Set when the node seals itself, because it lacks that epoch's key.
    is_outdated: bool,
}

/// Where a staged keyring comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This node has staged it, and may be its only holder.
    Generated,
    /// A peer has sent it. It never replaces another, which may have been generated since.
    Fetched,
}

impl NodeCustody {
    /// Creates the custody of a sealed node.
    pub(crate) fn new(incarnation: Incarnation, node: NodeId) -> Self {
        Self {
            slot: KeyringSlot::default(),
            succession: Mutex::default(),
            generation: AtomicU64::new(0),
            incarnation,
            node,
        }
    }

    /// Installs an unsealed keyring. Returns `false` if the root key was switched since it was
    /// opened.
    pub(crate) fn unseal(&self, keyring: Keyring) -> bool {
        let succession = self.succession.lock();
        if Some(keyring.epoch()) < succession.followed {
            return false;
        }
        self.slot.unseal(keyring);
        self.generation.fetch_add(1, Ordering::SeqCst);
        true
    }

    /// Drops the keyring and the staged one; returns how many calls still use the former.
    pub(crate) fn seal(&self) -> usize {
        let mut succession = self.succession.lock();
        succession.staged = None;
        self.slot.seal()
    }

    /// Keeps the keyring of the next epoch until the switch. Returns `false` if the node is sealed
    /// or in another epoch, or keeps the one that it has.
    pub(crate) fn stage(&self, next: Arc<Keyring>, origin: Origin) -> bool {
        let key = next.command_key();
        let mut succession = self.succession.lock();
        let is_accepted = self.epoch().and_then(Epoch::next) == Some(key.epoch)
            && (origin == Origin::Generated || succession.staged.is_none());
        if is_accepted {
            succession.staged = Some((key, next));
        }
        is_accepted
    }

    /// Returns the staged keyring. Hold it only for the duration of one call.
    pub(crate) fn staged(&self) -> Option<Arc<Keyring>> {
        self.succession.lock().staged.as_ref().map(|(_, next)| Arc::clone(next))
    }

    /// Returns the staged keyring's command key.
    pub(crate) fn staged_key(&self) -> Option<CommandKey> {
        self.succession.lock().staged.as_ref().map(|(key, _)| key.clone())
    }

    /// Drops the staged keyring, if it has this command key.
    pub(crate) fn drop_staged(&self, key: &CommandKey) {
        self.succession.lock().staged.take_if(|(held, _)| held == key);
    }

    /// Exchanges the keyring for another of the same root key, unless it is no longer in use. Open
    /// keys stay valid.
    pub(crate) fn replace(&self, old: &Arc<Keyring>, new: Keyring) {
        let _succession = self.succession.lock();
        if self.slot.keyring().is_ok_and(|keyring| Arc::ptr_eq(&keyring, old)) {
            self.slot.unseal(new);
        }
    }

    /// Tells, once, that the node has sealed itself because it missed a rotation.
    pub(crate) fn take_outdated(&self) -> bool {
        std::mem::take(&mut self.succession.lock().is_outdated)
    }

    /// Tells whether the node is sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.slot.is_sealed()
    }

    /// Returns the keyring. Hold it only for the duration of one call.
    pub(crate) fn keyring(&self) -> Result<Arc<Keyring>, CustodyError> {
        self.slot.keyring().map_err(|_| CustodyError::Sealed)
    }

    /// Returns the keyring for a second attempt to decrypt. A snapshot can bring records of the
    /// next epoch just before the custody follows it.
    fn newest(&self) -> Result<Arc<Keyring>, CustodyError> {
        self.staged().map_or_else(|| self.keyring(), Ok)
    }

    /// Reads and decrypts a record, twice if necessary: a rotation may have changed the keyring or
    /// the record between the two.
    fn open<T>(
        &self,
        open: impl Fn(&Keyring) -> Result<T, RecordError>,
    ) -> Result<T, CustodyError> {
        let keyring = self.keyring()?;
        if let Ok(opened) = open(&keyring) {
            return Ok(opened);
        }
        let keyring = self.newest()?;
        open(&keyring).map_err(custody_error)
    }
}

impl twinkeep_audit::signed::Signer for NodeCustody {
    fn sign(&self, message: &[u8]) -> Option<(PublicKey, [u8; 64])> {
        let (key, signature) = self.keyring().ok()?.sign_audit(message);
        Some((PublicKey(key), signature))
    }
}

impl KeyCustody for NodeCustody {
    fn generation(&self) -> Option<u64> {
        (!self.is_sealed()).then(|| self.generation.load(Ordering::SeqCst))
    }

    fn forget_released(&self, state: &dyn Read) {
        if let Ok(keyring) = self.keyring() {
            // A store that fails stops the node.
            drop(keyring.forget_released(state));
        }
    }

    fn seal_material(
        &self,
        state: &dyn Read,
        instance: &InstanceRecord,
        key: (&KeyId, KeyVersionNumber),
        material: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        let keyring = self.keyring()?;
        keyring
            .seal_material(state, instance, key, Revision::FIRST, material)
            .map_err(custody_error)
    }

    fn open_material(
        &self,
        state: &dyn Read,
        record: &SealedRecord,
    ) -> Result<SecretBytes, CustodyError> {
        if let Ok(material) = self.keyring()?.open_material(state, record) {
            return Ok(material);
        }
        // The record may have been re-wrapped, and its old key retired, since the caller read it.
        let id = (record.kind, record.instance, record.record_key.clone());
        let rewrapped = SealedRecord::load(state, &id)?.filter(|stored| {
            stored.revision == record.revision && stored.blob.epoch() > record.blob.epoch()
        });
        let record = rewrapped.as_ref().unwrap_or(record);
        self.newest()?.open_material(state, record).map_err(custody_error)
    }

    fn seal_instance_key(
        &self,
        _: &dyn Read,
        instance: InstanceId,
    ) -> Result<SealedRecord, CustodyError> {
        self.keyring()?.new_instance_key(&instance).map_err(custody_error)
    }

    fn seal_bucket_secret(
        &self,
        id: DestinationId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        self.keyring()?.seal_bucket_secret(id, secret).map_err(custody_error)
    }

    fn open_bucket_secret(
        &self,
        state: &dyn Read,
        id: DestinationId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        self.open(|keyring| keyring.open_bucket_secret(state, id))
    }

    fn seal_credential(
        &self,
        state: &dyn Read,
        instance: &InstanceRecord,
        credential: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        self.keyring()?.seal_credential(state, instance, credential).map_err(custody_error)
    }

    fn open_credential(
        &self,
        state: &dyn Read,
        instance: InstanceId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        self.open(|keyring| keyring.open_credential(state, instance))
    }

    fn seal_access_key(
        &self,
        id: &AccessKeyId,
        secret: &SecretBytes,
    ) -> Result<SealedRecord, CustodyError> {
        self.keyring()?.seal_access_key(id, secret).map_err(custody_error)
    }

    fn open_access_key(
        &self,
        state: &dyn Read,
        id: &AccessKeyId,
    ) -> Result<Option<SecretBytes>, CustodyError> {
        self.open(|keyring| keyring.open_access_key(state, id))
    }

    fn rewrap(
        &self,
        state: &dyn Read,
        record: &SealedRecord,
    ) -> Result<SealedRecord, CustodyError> {
        self.keyring()?.rewrap(state, record).map_err(custody_error)
    }

    fn request_digest(&self, _: &dyn Read, request: &[u8]) -> Result<Digest, CustodyError> {
        Ok(self.keyring()?.request_digest(request))
    }

    fn page_token_key(&self) -> Result<OpenKey, CustodyError> {
        Ok(self.keyring()?.page_token_key())
    }
}

pub(crate) fn custody_error(error: RecordError) -> CustodyError {
    match error {
        RecordError::State(fault) => CustodyError::Fault(fault),
        damaged @ (RecordError::NoInstanceKey(..)
        | RecordError::NoEpochKey(_)
        | RecordError::Damaged(_)) => CustodyError::Damaged(damaged.into()),
        failed @ (RecordError::Seal(_) | RecordError::Randomness(_) | RecordError::Memory(_)) => {
            CustodyError::Failed(failed.into())
        }
    }
}

impl CommandSigner for NodeCustody {
    fn sign(&self, purpose: Purpose, payload: &[u8]) -> Option<(Epoch, [u8; 64])> {
        let keyring = self.slot.keyring().ok()?;
        Some(keyring.sign(purpose, self.incarnation, self.node, payload))
    }

    fn is_sealed(&self) -> bool {
        self.slot.keyring().is_err()
    }

    fn epoch(&self) -> Option<Epoch> {
        self.slot.keyring().ok().map(|keyring| keyring.epoch())
    }

    fn follow(&self, current: &CommandKey) {
        let mut succession = self.succession.lock();
        succession.followed = succession.followed.max(Some(current.epoch));
        if self.epoch().is_none_or(|own| own >= current.epoch) {
            return;
        }
        match succession.staged.take() {
            // The generation stays, so that no open key is dropped and no call fails.
            Some((key, next)) if key == *current => self.slot.unseal(next),
            _ => {
                self.slot.seal();
                succession.is_outdated = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::ClusterId;
    use twinkeep_sysmem::Arena;

    use super::*;

    fn arena() -> Arena {
        Arena::new(Keyring::SLOTS).unwrap()
    }

    fn first() -> Keyring {
        Keyring::generate(ClusterId::from_bytes([7; 16]), arena()).unwrap()
    }

    fn unsealed() -> NodeCustody {
        let custody = NodeCustody::new(Incarnation::FIRST, NodeId::FIRST);
        assert!(custody.unseal(first()));
        custody
    }

    fn successor(custody: &NodeCustody) -> Arc<Keyring> {
        Arc::new(custody.keyring().unwrap().successor(arena()).unwrap())
    }

    #[test]
    fn switch_promotes_the_staged_keyring_and_keeps_open_keys() {
        let custody = unsealed();
        let (old, next, generation) =
            (custody.keyring().unwrap(), successor(&custody), custody.generation());
        assert!(custody.stage(Arc::clone(&next), Origin::Fetched));
        custody.follow(&old.command_key());
        assert_eq!(custody.staged_key(), Some(next.command_key()));

        custody.follow(&next.command_key());
        assert_eq!((custody.epoch(), custody.generation()), (Some(next.epoch()), generation));
        assert!(custody.staged().is_none() && !custody.take_outdated());
        custody.replace(&old, first());
        assert!(!custody.unseal(first()));
        assert_eq!(custody.epoch(), Some(next.epoch()), "an old keyring came back");
    }

    #[test]
    fn switch_to_another_key_seals_the_node() {
        let custody = unsealed();
        let (held, other) = (successor(&custody), successor(&custody));
        assert!(custody.stage(held, Origin::Generated));
        custody.follow(&other.command_key());
        assert!(custody.is_sealed() && custody.staged().is_none());
        assert!(custody.take_outdated() && !custody.take_outdated());
        assert!(!custody.unseal(first()));
        assert!(custody.unseal(Arc::into_inner(other).unwrap()));
    }

    #[test]
    fn generated_key_outlasts_a_fetched_one_but_not_a_seal() {
        let custody = unsealed();
        let (fetched, generated) = (successor(&custody), successor(&custody));
        assert!(custody.stage(Arc::clone(&fetched), Origin::Fetched));
        assert!(custody.stage(Arc::clone(&generated), Origin::Generated));
        assert!(!custody.stage(Arc::clone(&fetched), Origin::Fetched));
        custody.drop_staged(&fetched.command_key());
        assert_eq!(custody.staged_key(), Some(generated.command_key()));

        custody.seal();
        assert!(custody.staged().is_none() && !custody.stage(generated, Origin::Generated));
    }
}
