//! Offline recovery after permanent quorum loss: starts the cluster's next incarnation from one
//! node's disk.
//!
//! The node's whole log is used, including entries that it does not know to be committed, because
//! acknowledged writes may be among them. The state is copied, the rest of the log is applied to
//! the copy, and [`recovery::recover`] rewrites it. At the next start, openraft finds what it would
//! after a snapshot install: a state and a snapshot that end with the same entry, a log that is
//! purged up to it, and a membership of one voter. Terms continue above those of the previous
//! incarnation, so that none is reused. Indexes start in a range reserved for the new incarnation
//! ([`first_index`]).
//!
//! The previous incarnation's folders are not changed. A restore from a saved snapshot starts the
//! next incarnation in the same way ([`open_saved`], [`RecoveredNode::restored`]).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use twinkeep_core::admission::Approval;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::Incarnation;
use twinkeep_core::record::{ClusterVersion, CommandKey, NodeRecord};
use twinkeep_core::recovery::{InvalidOrder, LastEntry, RecoveryOrder, first_index};
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::Fault;
use twinkeep_state::apply::Trust;
use twinkeep_state::command::{Batch, Proposal, SignedBatch};
use twinkeep_state::legacy;
use twinkeep_state::recovery::{self, FirstNode, RestoreError};
use twinkeep_state::upgrade::Preview;
use twinkeep_storage::log::WriteError;
use twinkeep_storage::snapshot::{self, Manifest, SnapshotError};
use twinkeep_storage::state::{Applied as Marker, InstallError, Transaction};
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};

use crate::boot::DiskState;
use crate::codec::{Applied, Malformed, encode_vote};
use crate::config::ENTRY_BYTES_PER_MESSAGE;
use crate::log_store::{LogStore, marker};
pub use crate::replay::{Until, replay};
use crate::signing::{CommandSigner, SnapshotSignature};
use crate::snapshot::{Snapshots, UnusableSnapshot};
use crate::state_machine::apply_one;
use crate::transport::NodeIdentity;
use crate::types::{Contact, Entry, LeaderId, LogId, Membership, Payload, StoredMembership, Vote};

/// Why a recovery or restore failed. The previous incarnation's folders are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The recovery order is not valid for this cluster.
    #[error("the order is refused")]
    Unfit(#[from] InvalidOrder),
    /// The node's log does not end with the entry that the order names.
    #[error(
        "the log of this node ends with entry {} of term {}, and the order is about entry {} of \
         term {}: plan again",
        .found.map_or(
            0,
            |last| last.index
        ), .found.map_or(0, |last| last.term), .ordered.index, .ordered.term
    )]
    OtherLog {
        /// The last entry here.
        found: Option<LastEntry>,
        /// The last entry according to the signed order.
        ordered: LastEntry,
    },
    /// The requested entries were purged from the log.
    #[error(
        "the log was purged up to entry {purged}, beyond entry {last}: the changes in between are \
         only in the state of this node; keep its folder"
    )]
    Purged {
        /// The last purged entry.
        purged: u64,
        /// The last entry that the recovery kept.
        last: u64,
    },
    /// The log and the state are inconsistent.
    #[error("log and state do not fit together")]
    Log(#[from] twinkeep_storage::log::OpenError),
    /// The copy of the state could not be created or used.
    #[error("the state cannot be copied")]
    State(#[from] twinkeep_storage::state::OpenError),
    /// The log could not be read.
    #[error("the log cannot be read")]
    Read(#[from] io::Error),
    /// The applied position cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The state failed.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// The new log could not be written.
    #[error("the new log cannot be written")]
    Write(#[from] WriteError),
    /// The first snapshot could not be built.
    #[error("the first snapshot cannot be built")]
    Snapshot(#[from] UnusableSnapshot),
    /// The node is sealed.
    #[error("the keys are sealed: nothing can be signed")]
    Sealed,
    /// The saved snapshot cannot start this incarnation, or not on this node.
    #[error("the snapshot is not restored")]
    Unrestorable(#[from] RestoreError),
    /// The saved snapshot is corrupt, or has no valid signature.
    #[error("the saved snapshot is refused")]
    Saved(#[from] SnapshotError),
    /// The saved snapshot could not be installed.
    #[error("the saved snapshot cannot be installed")]
    Install(#[from] InstallError),
    /// The saved snapshot covers no entry.
    #[error("the saved snapshot is empty")]
    Empty,
    /// The entries to replay lack this one.
    #[error("log entry {0} is missing")]
    Missing(u64),
}

/// A node's data from the incarnation that the recovery ends.
pub struct PreviousIncarnation {
    /// Its log, open.
    pub log: Arc<LogDb>,
    /// Its state, open.
    pub state: Arc<StateDb>,
    /// The cluster id and genesis key, which the node trusts before it has any state.
    pub trust: Trust,
    /// Checks signatures.
    pub verifier: Arc<dyn SignatureVerifier>,
}

/// An entry that one node has and the recovered cluster lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    /// Its log id.
    pub at: LastEntry,
    /// Whether the node knew it to be committed.
    pub committed: bool,
    /// Its commands.
    pub proposals: Vec<Proposal>,
}

/// The last entry and the last vote on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The last entry of the log.
    pub last: LastEntry,
    /// The term of the last vote.
    pub term: u64,
}

impl LogEnd {
    pub(crate) fn of(disk_state: &DiskState) -> Option<Self> {
        let term = disk_state.vote.map_or(0, |vote| vote.term);
        let last = disk_state.last.as_ref()?;
        Some(Self { last: last_entry(last), term })
    }
}

fn last_entry(id: &LogId) -> LastEntry {
    LastEntry { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
}

impl PreviousIncarnation {
    /// Returns where the log ends; `None` when it is empty.
    ///
    /// # Errors
    /// [`RecoveryError::Read`] when the log cannot be read.
    pub fn end(&self) -> Result<Option<LogEnd>, RecoveryError> {
        Ok(LogEnd::of(&self.store().disk_state()?))
    }

    /// Returns the batches in this node's log that the recovery dropped. `last` is the last entry
    /// that it kept; dropped entries have a higher index or a later leader.
    ///
    /// # Errors
    /// [`RecoveryError::Purged`] when some of them remain only in the state; other variants when
    /// the log cannot be read.
    pub fn lost_entries(&self, last: &LastEntry) -> Result<Vec<LostEntry>, RecoveryError> {
        if let Some((purged, _)) = self.log.purged().filter(|(purged, _)| *purged > last.index) {
            return Err(RecoveryError::Purged { purged, last: last.index });
        }
        let committed = self.log.committed().map(|(index, _)| index);
        let (log, mut found) = (self.store(), Vec::new());
        let mut from = self.log.span().map_or(0, |(first, _)| first);
        loop {
            let entries = log.read(from.., ENTRY_BYTES_PER_MESSAGE)?;
            let Some(end) = entries.last() else { return Ok(found) };
            from = end.log_id.index + 1;
            for Entry { log_id, payload } in entries {
                let at = last_entry(&log_id);
                let is_beyond =
                    at.index > last.index || (at.term, at.leader) > (last.term, last.leader);
                let Payload::Normal(batch) = payload else { continue };
                if !is_beyond {
                    continue;
                }
                let signed = SignedBatch::from_bytes(&batch.0).ok();
                let batch = signed.and_then(|signed| Batch::from_bytes(&signed.batch).ok());
                // A batch that does not decode changed nothing on any node.
                let proposals = batch.map(|batch| batch.commands).unwrap_or_default();
                let committed = Some(at.index) <= committed;
                found.push(LostEntry { at, committed, proposals });
            }
        }
    }

    fn store(&self) -> LogStore {
        LogStore::new(Arc::clone(&self.log), Arc::clone(&self.state))
    }

    /// Copies the state into a new folder and applies the rest of the log to the copy.
    fn copy(&self, root: &Path, identity: Identity) -> Result<(StateDb, Applied), RecoveryError> {
        let copy = self.state.copy_to(root, identity)?;
        let mut applied = match copy.applied()? {
            Some(marker) => Applied::decode(&marker.meta)?,
            None => Applied::default(),
        };
        self.log.check_applied(applied.last_log_id.map(|id| id.index))?;
        let log = self.store();
        loop {
            let from = applied.last_log_id.map_or(0, |id| id.index + 1);
            let entries = log.read(from.., ENTRY_BYTES_PER_MESSAGE)?;
            if entries.is_empty() {
                return Ok((copy, applied));
            }
            let mut transaction = copy.begin();
            for entry in entries {
                let state = &mut transaction;
                apply_one(state, &mut applied, entry, &self.trust, &*self.verifier)?;
            }
            commit(&copy, transaction, &applied)?;
        }
    }
}

pub(crate) fn commit(
    state: &StateDb,
    transaction: Transaction,
    applied: &Applied,
) -> Result<(), Fault> {
    let last = applied.last_log_id.expect("an entry was applied");
    state.commit(transaction, &Marker { index: last.index, meta: applied.encode() })
}

/// Reads a saved snapshot from `input` and opens it in the folder `root`, which may be deleted once
/// the next incarnation has started. `me` names the cluster and the incarnation that saved the
/// snapshot, and `key` is the command key that verifies its signature.
///
/// # Errors
/// [`RecoveryError::Saved`] when the snapshot is corrupt or not signed with that key; other
/// variants when the disk fails.
pub fn open_saved(
    input: &mut impl io::Read,
    me: NodeIdentity,
    key: &CommandKey,
    verifier: &dyn SignatureVerifier,
    root: &Path,
) -> Result<StateDb, RecoveryError> {
    let store = SnapshotStore::open(&root.join("snapshots"), me.cluster)?;
    let verify = |manifest: &Manifest, bytes: &[u8], signature: &[u8]| {
        SnapshotSignature::verify_saved(signature, manifest.node(), bytes, (me, key), verifier)
    };
    let snapshot = store.read_from(input, verify)?;
    let identity = Identity { cluster: me.cluster, node: me.node };
    let state = StateDb::open(&root.join("state"), identity)?;
    state.install(&snapshot, verify)?;
    Ok(state)
}

/// Verifies a saved snapshot as [`open_saved`] does, without storing it. Returns the cluster
/// version under which it was taken.
///
/// # Errors
/// [`RecoveryError::Saved`] when the snapshot is corrupt or not signed with that key.
pub fn check_saved(
    input: &mut impl io::Read,
    me: NodeIdentity,
    key: &CommandKey,
    verifier: &dyn SignatureVerifier,
) -> Result<ClusterVersion, RecoveryError> {
    let verify = |manifest: &Manifest, bytes: &[u8], signature: &[u8]| {
        SnapshotSignature::verify_saved(signature, manifest.node(), bytes, (me, key), verifier)
    };
    let manifest = snapshot::check_saved(input, me.cluster, verify)?;
    Ok(ClusterVersion(manifest.cluster_version()))
}

/// The first node of the next incarnation, before its first start.
pub struct RecoveredNode {
    /// Its state, in its folder.
    pub state: Arc<StateDb>,
    /// The node's record.
    pub record: NodeRecord,
    /// What a recovery has changed by migrating the state of an earlier release.
    pub migration: Option<Preview>,
    first: LogId,
    trust: Trust,
    verifier: Arc<dyn SignatureVerifier>,
}

impl RecoveredNode {
    /// Applies a recovery order to a copy of a node's state, in the folder `root`, which must be
    /// empty or missing. `now_ms` is the machine's clock.
    ///
    /// # Errors
    /// [`RecoveryError`] with the cause.
    pub fn new(
        previous: &PreviousIncarnation,
        order: &RecoveryOrder,
        approvals: &[Approval],
        root: &Path,
        now_ms: UnixMs,
    ) -> Result<Self, RecoveryError> {
        let end = previous.end()?;
        let found = end.map(|end| end.last);
        let Some(end) = end.filter(|end| end.last == order.last) else {
            return Err(RecoveryError::OtherLog { found, ordered: order.last });
        };
        let node = order.survivors.first().ok_or(InvalidOrder::NoSurvivor)?.node;
        let cluster = previous.trust.cluster;
        let (state, _) = previous.copy(root, Identity { cluster, node })?;
        // Above every term that this node has seen. Other nodes may have seen higher terms, but
        // messages from the previous incarnation are refused.
        let term = end.term.max(end.last.term) + 1;
        let leader = LeaderId { term, node_id: node.get() };
        let begins = order.begins().unwrap_or(order.ends);
        let first = LogId::new(leader, first_index(end.last.index, begins));
        let mut transaction = state.begin();
        let verifier = &*previous.verifier;
        let index = first.index;
        let migration = legacy::migrate(&mut transaction, index, verifier)?;
        let record =
            recovery::recover(&mut transaction, order, approvals, index, now_ms, verifier)??;
        let trusted = (previous.trust, Arc::clone(&previous.verifier));
        let node = Self::write_initial_state(state, transaction, record, first, trusted)?;
        Ok(Self { migration, ..node })
    }

    /// Rewrites a copy of a saved and migrated state, in the folder `root`, which must be empty or
    /// missing. `now_ms` is the machine's clock.
    ///
    /// # Errors
    /// [`RecoveryError`] with the cause.
    pub fn restored(
        saved: &StateDb,
        first_node: FirstNode,
        begins: Incarnation,
        trusted: (Trust, Arc<dyn SignatureVerifier>),
        root: &Path,
        now_ms: UnixMs,
    ) -> Result<Self, RecoveryError> {
        let marker = saved.applied()?.ok_or(RecoveryError::Empty)?;
        let last = Applied::decode(&marker.meta)?.last_log_id.ok_or(RecoveryError::Empty)?;
        let node = recovery::fresh_node_id(&saved.latest())?;
        let state = saved.copy_to(root, Identity { cluster: trusted.0.cluster, node })?;
        let leader = LeaderId { term: last.leader_id.term + 1, node_id: node.get() };
        let first = LogId::new(leader, first_index(last.index, begins));
        let mut transaction = state.begin();
        let record = recovery::restore(&mut transaction, first_node, begins, first.index, now_ms)??;
        Self::write_initial_state(state, transaction, record, first, trusted)
    }

    /// Writes the initial state: a group of one voter, applied up to the synthetic entry `first`,
    /// which is in no log.
    fn write_initial_state(
        state: StateDb,
        transaction: Transaction,
        record: NodeRecord,
        first: LogId,
        (trust, verifier): (Trust, Arc<dyn SignatureVerifier>),
    ) -> Result<Self, RecoveryError> {
        let node = record.id.get();
        let contact = Contact::new(record.placement.peer_address.to_string());
        let members = Membership::new(vec![[node].into()], BTreeMap::from([(node, contact)]))
            .expect("the only voter is a node with an address");
        let membership = StoredMembership::new(Some(first), members);
        commit(&state, transaction, &Applied { last_log_id: Some(first), membership })?;
        state.flush()?;
        Ok(Self { state: Arc::new(state), record, migration: None, first, trust, verifier })
    }

    /// Creates the first snapshot and the log of the new incarnation, in folders that are empty or
    /// missing. The signer must be unsealed and sign as the new node of the new incarnation.
    ///
    /// # Errors
    /// [`RecoveryError`] when a disk fails, [`RecoveryError::Sealed`].
    pub fn finish(
        &self,
        signer: Arc<dyn CommandSigner>,
        snapshots: Arc<SnapshotStore>,
        log: &Path,
    ) -> Result<(), RecoveryError> {
        let (cluster, node) = (self.trust.cluster, self.record.id);
        let me = NodeIdentity { cluster, incarnation: self.record.incarnation, node };
        let (state, verifier) = (Arc::clone(&self.state), Arc::clone(&self.verifier));
        let snapshots =
            Snapshots::from_parts(snapshots, state, me, self.trust.genesis_key, signer, verifier);
        snapshots.build()?.ok_or(RecoveryError::Sealed)?;
        let log = LogDb::open(log, Identity { cluster, node })?;
        let LeaderId { term, node_id } = self.first.leader_id;
        log.save_vote(encode_vote(&Vote::new(term, node_id)).into())?;
        log.save_committed(self.first.index, marker(&self.first));
        log.purge(self.first.index, marker(&self.first))?;
        Ok(())
    }
}
