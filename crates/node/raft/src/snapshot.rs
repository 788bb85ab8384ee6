//! Snapshots: built and signed by unsealed data nodes, and never accepted without that signature.
//!
//! A snapshot is a checkpoint of the state with a manifest, which lists its chunks and its applied
//! position. Any node forwards it verbatim, including the witness, which can neither build nor
//! change one. A received snapshot that is ahead of the state is ignored until it is installed or
//! the state catches up.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use twinkeep_core::record::{ClusterRecord, Record};
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::Fault;
use twinkeep_storage::snapshot::{Inbox, Manifest, Snapshot as Stored, SnapshotError};
use twinkeep_storage::state::InstallError;
use twinkeep_storage::{Identity, SnapshotStore, StateDb};

use crate::codec::{Applied, Malformed};
use crate::signing::{
    CommandSigner, Lineage, NoKey, SignatureError, SnapshotSignature, VerifyContext,
};
use crate::stores::Stores;
use crate::transport::NodeIdentity;
use crate::types::{LeaderId, LogId, Membership, SnapshotMeta};

/// A snapshot as openraft passes it on.
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;

/// A stored snapshot. Its files stay for as long as a clone is held.
#[derive(Clone)]
pub struct SnapshotData {
    /// `None` for the state before its first entry, and for [`Self::placeholder`].
    stored: Option<Arc<Stored>>,
    applied: Applied,
}

impl SnapshotData {
    fn of(stored: Arc<Stored>) -> Result<Self, Malformed> {
        let applied = Applied::decode(stored.manifest().meta())?;
        Ok(Self { stored: Some(stored), applied })
    }

    /// Stands for a lost snapshot, because openraft stops without one. Attempts to send it fail,
    /// and are repeated.
    pub(crate) fn placeholder(applied: Applied) -> Self {
        Self { stored: None, applied }
    }

    /// Returns the last entry that the snapshot covers.
    #[must_use]
    pub fn last_log_id(&self) -> Option<LogId> {
        self.applied.last_log_id
    }

    pub(crate) fn stored(&self) -> Option<&Arc<Stored>> {
        self.stored.as_ref()
    }

    pub(crate) fn into_snapshot(self) -> Snapshot {
        Snapshot { meta: self.applied.snapshot_meta(), snapshot: self }
    }
}

/// Why a snapshot cannot be built or used.
#[derive(Debug, thiserror::Error)]
pub enum UnusableSnapshot {
    /// It could not be built, stored or read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// Its applied position cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// It was not installed.
    #[error(transparent)]
    Install(#[from] InstallError),
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] Fault),
}

/// Builds, stores and verifies snapshots.
pub(crate) struct Snapshots {
    store: Arc<SnapshotStore>,
    state: Arc<StateDb>,
    me: NodeIdentity,
    genesis_key: [u8; 32],
    signer: Arc<dyn CommandSigner>,
    verifier: Arc<dyn SignatureVerifier>,
    /// Held during a build: a concurrent build would only add disk load.
    building: Mutex<()>,
    /// Locked while a peer's snapshot arrives. Tells whether one did since the last clean-up.
    inboxes: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<bool>>>>,
}

impl Snapshots {
    pub(crate) fn new(stores: &Stores) -> Arc<Self> {
        let Stores { me, trust, .. } = stores;
        let (store, state) = (Arc::clone(&stores.snapshots), Arc::clone(&stores.state));
        let (signer, verifier) = (Arc::clone(&stores.signer), Arc::clone(&stores.verifier));
        Arc::new(Self::from_parts(store, state, *me, trust.genesis_key, signer, verifier))
    }

    /// Creates the snapshot manager from its parts, also for offline use without Raft.
    pub(crate) fn from_parts(
        store: Arc<SnapshotStore>,
        state: Arc<StateDb>,
        me: NodeIdentity,
        genesis_key: [u8; 32],
        signer: Arc<dyn CommandSigner>,
        verifier: Arc<dyn SignatureVerifier>,
    ) -> Self {
        let (building, inboxes) = Default::default();
        Self { store, state, me, genesis_key, signer, verifier, building, inboxes }
    }

    /// Returns the newest snapshot that is not beyond the state.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] when the state or the manifest cannot be read.
    pub(crate) fn newest(&self) -> Result<Option<SnapshotData>, UnusableSnapshot> {
        let Some(applied) = self.state.applied()? else { return Ok(None) };
        let stored = self.store.latest_upto(applied.index);
        Ok(stored.map(SnapshotData::of).transpose()?)
    }

    /// As [`SnapshotStore::lost_index`].
    pub(crate) fn lost_index(&self) -> Option<u64> {
        self.store.lost_index()
    }

    /// Builds, signs and stores a snapshot; `None` if this node is sealed, or if the root key is
    /// switched meanwhile.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] when the disk fails.
    pub(crate) fn build(&self) -> Result<Option<SnapshotData>, UnusableSnapshot> {
        let _one_at_a_time = self.building.lock();
        let cluster = self.state.view(|state| ClusterRecord::load(state, &()))?;
        let version = cluster.map_or(0, |cluster| cluster.version.0);
        let identity = Identity { cluster: self.me.cluster, node: self.me.node };
        let lineage = self.state.view(|state| Lineage::of(state))?;
        let sign = |manifest: &[u8]| {
            // The checkpoint was taken between the two reads, so it has this lineage too.
            if !self.state.view(|state| Lineage::of(state)).is_ok_and(|now| now == lineage) {
                return Err(NoKey);
            }
            SnapshotSignature::sign(self.me, &*self.signer, lineage, manifest)
        };
        match self.store.build(&self.state, identity, version, sign) {
            Ok(stored) => Ok(Some(SnapshotData::of(stored)?)),
            Err(SnapshotError::Empty) => {
                Ok(Some(SnapshotData { stored: None, applied: Applied::default() }))
            }
            Err(SnapshotError::Signing(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the older snapshots if any holds deleted material that the newest is free of.
    /// Returns the index up to which the newest is scrubbed; 0 if there is none.
    pub(crate) fn remove_unscrubbed(&self) -> Result<u64, UnusableSnapshot> {
        let applied = self.applied_index()?;
        let mut kept = self.store.kept();
        kept.retain(|stored| stored.manifest().index() <= applied);
        // A snapshot that cannot be read may hold anything.
        let scrubbed = |stored: &Stored| self.state.scrubbed_in(stored).unwrap_or(0);
        let newest = kept.iter().max_by_key(|stored| (stored.manifest().index(), scrubbed(stored)));
        let Some(newest) = newest else { return Ok(0) };
        let index = scrubbed(newest);
        if kept.iter().any(|older| scrubbed(older) < index) {
            // After a power cut, the state must not be behind the only snapshot.
            self.state.flush()?;
            self.store.remove_before(newest);
        }
        Ok(index)
    }

    /// Replaces the state with a snapshot, which becomes this node's newest.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] when it is corrupt or its signature is rejected. The state is then
    /// unchanged.
    pub(crate) fn install(&self, data: &SnapshotData) -> Result<(), UnusableSnapshot> {
        let stored = data.stored.as_ref().ok_or(SnapshotError::Empty)?;
        self.keep(stored)?;
        Ok(self.state.install(stored, |m, bytes, s| self.verify(m, bytes, s))?)
    }

    /// Copies a snapshot into this node's store, unless it is already there.
    fn keep(&self, stored: &Stored) -> Result<(), UnusableSnapshot> {
        let newest = self.store.latest_upto(stored.manifest().index());
        if newest.is_some_and(|newest| newest.signed() == stored.signed()) {
            return Ok(());
        }
        let signed = stored.signed().encode();
        let receiver = self.store.receive(&signed, |m, bytes, s| self.verify(m, bytes, s))?;
        let mut receiver = receiver.replacing_state_at(self.applied_index()?);
        for (number, chunk) in (0..).zip(stored.chunks(0)) {
            receiver.accept(number, &chunk?)?;
        }
        Ok(receiver.finish().map(drop)?)
    }

    fn applied_index(&self) -> Result<u64, UnusableSnapshot> {
        Ok(self.state.applied()?.map_or(0, |applied| applied.index))
    }

    /// Waits until no other snapshot is arriving from a peer. Replays could otherwise fill the
    /// disk. Each peer has its own inbox, so that none can block the leader's snapshot.
    pub(crate) async fn permit(&self, peer: u64) -> Permit {
        Permit { peer, was_used: self.inbox_lock(peer).lock_owned().await }
    }

    fn inbox_lock(&self, peer: u64) -> Arc<tokio::sync::Mutex<bool>> {
        Arc::clone(self.inboxes.lock().entry(peer).or_default())
    }

    /// As [`SnapshotStore::held_chunks`].
    pub(crate) fn held_chunks(&self, permit: &Permit) -> Result<Vec<u8>, UnusableSnapshot> {
        Ok(self.store.held_chunks(permit.peer)?)
    }

    /// Starts or resumes receiving a snapshot whose signed manifest a peer sent.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] when the manifest's signature is rejected.
    pub(crate) fn receive<'a>(
        &'a self,
        permit: &'a mut Permit,
        signed: &[u8],
    ) -> Result<Incoming<'a>, UnusableSnapshot> {
        let inbox =
            self.store.inbox(permit.peer, signed, |m, bytes, s| self.verify(m, bytes, s))?;
        *permit.was_used = true;
        let applied = Applied::decode(inbox.manifest().meta())?;
        Ok(Incoming { snapshots: self, inbox, applied })
    }

    /// Deletes the unfinished transfers of snapshots that end before an entry, even if they are
    /// running. The witness could otherwise keep deleted key material here.
    pub(crate) fn discard_inboxes_before(&self, index: u64) -> Result<(), UnusableSnapshot> {
        Ok(self.store.discard_inboxes_before(index)?)
    }

    /// Deletes the unfinished transfers that were not continued since the previous call. They may
    /// hold key material that has been deleted since.
    pub(crate) fn discard_unused_inboxes(&self) -> Result<(), UnusableSnapshot> {
        for peer in self.store.inboxes()? {
            let Ok(mut was_used) = self.inbox_lock(peer).try_lock_owned() else { continue };
            if !std::mem::take(&mut *was_used) {
                self.store.discard_inbox(peer)?;
            }
        }
        Ok(())
    }

    fn verify(
        &self,
        manifest: &Manifest,
        bytes: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureError> {
        self.state.view(|state| {
            let Self { me, genesis_key, verifier, .. } = self;
            let context = VerifyContext { me: *me, genesis_key, state, verifier: &**verifier };
            SnapshotSignature::verify(signature, manifest.node(), bytes, &context)
        })
    }
}

/// The right to use a peer's inbox.
pub(crate) struct Permit {
    peer: u64,
    was_used: OwnedMutexGuard<bool>,
}

/// A snapshot that is being received. If it is dropped, the next transfer resumes it.
pub(crate) struct Incoming<'a> {
    snapshots: &'a Snapshots,
    inbox: Inbox<'a>,
    applied: Applied,
}

impl Incoming<'_> {
    /// Returns what the snapshot covers.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        self.applied.snapshot_meta()
    }

    /// Verifies a chunk against the manifest and stores it.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] for a chunk that does not match its signed digest.
    pub(crate) fn accept(&self, number: u64, chunk: &[u8]) -> Result<(), UnusableSnapshot> {
        Ok(self.inbox.accept(number, chunk)?)
    }

    /// Stores the snapshot once its last chunk has come.
    ///
    /// # Errors
    /// [`UnusableSnapshot`] while chunks are missing, or when the disk fails.
    pub(crate) fn finish(self) -> Result<SnapshotData, UnusableSnapshot> {
        Ok(SnapshotData::of(self.inbox.finish(self.snapshots.applied_index()?)?)?)
    }
}
