//! A node's log, state and snapshots, checked for consistency before Raft uses them.

use std::sync::Arc;

use tokio::sync::watch;
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::Fault;
use twinkeep_state::apply::Trust;
use twinkeep_storage::{LogDb, Note, SnapshotStore, StateDb};

use crate::changes::Changes;
use crate::codec::{Applied, Malformed};
use crate::log_store::LogStore;
use crate::replication::Replication;
use crate::roster::Roster;
use crate::signing::CommandSigner;
use crate::snapshot::{Snapshots, UnusableSnapshot};
use crate::state_machine::StateMachine;
use crate::transport::NodeIdentity;

/// A node's stores, and the keys and roster that authenticate their contents.
pub struct Stores {
    /// The node that owns the stores.
    pub me: NodeIdentity,
    /// The log, open.
    pub log: Arc<LogDb>,
    /// The state, open.
    pub state: Arc<StateDb>,
    /// Where snapshots are kept.
    pub snapshots: Arc<SnapshotStore>,
    /// Who belongs to the cluster; is kept up to date with the state.
    pub roster: Arc<Roster>,
    /// The cluster id and genesis key, which the node trusts before it has any state.
    pub trust: Trust,
    /// Checks signatures.
    pub verifier: Arc<dyn SignatureVerifier>,
    /// Signs while the node is unsealed. A witness's signer never signs.
    pub signer: Arc<dyn CommandSigner>,
}

/// Why the data on disk cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum StoresError {
    /// The log and the state are inconsistent.
    #[error("log and state do not fit together")]
    Log(#[from] twinkeep_storage::log::OpenError),
    /// The applied position cannot be decoded.
    #[error("cannot read the state's last applied index")]
    Applied(#[from] Malformed),
    /// The state could not be read.
    #[error("the state cannot be read")]
    State(#[from] Fault),
    /// The newest snapshot is not readable.
    #[error("the newest snapshot cannot be read")]
    Snapshot(#[from] UnusableSnapshot),
}

/// The validated stores, wrapped for Raft.
pub struct Opened {
    /// The log.
    pub log: LogStore,
    /// The state.
    pub state_machine: StateMachine,
    /// Watches the index of the last applied entry.
    pub applied: watch::Receiver<Option<u64>>,
    /// Which rows have changed.
    pub changes: Arc<Changes>,
    /// The replication mode and the usable key versions.
    pub replication: Arc<Replication>,
    pub(crate) snapshots: Arc<Snapshots>,
}

impl Stores {
    /// Checks that the log, state and snapshots are consistent.
    ///
    /// # Errors
    /// [`StoresError`] with the inconsistency.
    pub fn open(&self) -> Result<Opened, StoresError> {
        let applied = match self.state.applied()? {
            Some(marker) => Applied::decode(&marker.meta)?,
            None => Applied::default(),
        };
        let applied_index = applied.last_log_id.map(|id| id.index);
        self.log.check_applied(applied_index)?;
        let replication = Arc::new(Replication::default());
        self.state.view(|state| {
            self.roster.refresh(state)?;
            replication.refresh(state)
        })?;
        let stored = self.log.note(Note::Watermark).and_then(|note| note[..].try_into().ok());
        replication.change_usable(|usable| {
            applied.last_log_id.into_iter().for_each(|last| usable.apply(last));
            usable.release(stored.map_or(0, u64::from_be_bytes).min(usable.applied_index()));
        });
        let snapshots = Snapshots::new(self);
        self.note_lost_snapshot(&snapshots)?;
        let (applied_sender, applied_receiver) = watch::channel(applied_index);
        let changes = Arc::new(Changes::as_of(applied_index.unwrap_or(0)));
        let state_machine = StateMachine {
            state: Arc::clone(&self.state),
            log: Arc::clone(&self.log),
            snapshots: Arc::clone(&snapshots),
            roster: Arc::clone(&self.roster),
            changes: Arc::clone(&changes),
            replication: Arc::clone(&replication),
            trust: self.trust,
            verifier: Arc::clone(&self.verifier),
            signer: Arc::clone(&self.signer),
            applied,
            applied_sender,
        };
        let log = LogStore::new(Arc::clone(&self.log), Arc::clone(&self.state));
        Ok(Opened {
            log,
            state_machine,
            applied: applied_receiver,
            changes,
            replication,
            snapshots,
        })
    }

    /// Has the snapshot keeper replace a snapshot that was lost while the node was down. Only peers
    /// need it: this node's state has every purged entry.
    fn note_lost_snapshot(&self, snapshots: &Snapshots) -> Result<(), StoresError> {
        let Some((purged, _)) = self.log.purged() else { return Ok(()) };
        let newest = snapshots.newest()?.and_then(|newest| newest.last_log_id());
        let newest = newest.map(|id| id.index);
        if newest < Some(purged) {
            tracing::warn!(purged, newest, "the snapshot of the purged log is lost");
            self.snapshots.note_lost(purged);
        }
        Ok(())
    }
}
