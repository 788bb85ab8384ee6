//! The replicated state machine, as openraft drives it.
//!
//! Entries are applied in runs. [`apply_entry`] applies each entry of a run to one transaction,
//! which is committed together with the last log id and the membership. Responses are sent after
//! the commit. An entry that the state already holds is skipped, so replaying the log changes
//! nothing. A run first waits until this node's own log is synced, because the majority that
//! committed an entry need not include this node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::{Fault, Read, RowMark, Rows, Table, Write};
use twinkeep_state::apply::{Trust, apply_entry};
use twinkeep_storage::state::Applied as Marker;
use twinkeep_storage::{LogDb, StateDb};

use crate::blocking::blocking;
use crate::changes::{Changes, Touched};
use crate::codec::Applied;
use crate::log_store::{entries_synced, read_log_id};
use crate::replication::Replication;
use crate::roster::Roster;
use crate::signing::{CommandSigner, current_key};
use crate::snapshot::{Snapshot, SnapshotData, Snapshots};
use crate::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};

/// openraft with the types of this crate.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Most entries in one transaction.
const RUN_MAX: usize = 64;

/// Applies entries to the state.
pub struct StateMachine {
    pub(crate) state: Arc<StateDb>,
    pub(crate) log: Arc<LogDb>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) changes: Arc<Changes>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) trust: Trust,
    pub(crate) verifier: Arc<dyn SignatureVerifier>,
    pub(crate) signer: Arc<dyn CommandSigner>,
    /// How far the state is applied.
    pub(crate) applied: Applied,
    /// Publishes the index of the last applied entry; closes when the state machine is dropped.
    pub(crate) applied_sender: watch::Sender<Option<u64>>,
}

type Responder = Option<ApplyResponder<TypeConfig>>;

impl StateMachine {
    /// Applies a run of entries and commits them together.
    fn apply_run(&mut self, run: Vec<(Entry, Responder)>) -> Result<(), Fault> {
        let mut applied = self.applied.clone();
        let mut overlay =
            TrackingTransaction { inner: self.state.begin(), touched: Touched::default() };
        let mut responses = Vec::with_capacity(run.len());
        for (entry, responder) in run {
            let is_new = Some(entry.log_id.index) > applied.last_log_id.map(|id| id.index);
            let outcomes = if is_new {
                apply_one(&mut overlay, &mut applied, entry, &self.trust, &*self.verifier)?
            } else {
                Vec::new()
            };
            responses.extend(responder.map(|responder| (responder, outcomes)));
        }
        if let Some(last) = applied.last_log_id.filter(|_| applied != self.applied) {
            let TrackingTransaction { inner, touched } = overlay;
            let record = || RowMark::of(ClusterRecord::TABLE, &ClusterRecord::row(&()));
            if touched.cluster && touched.rows.contains(&record()) {
                // Before the commit: whoever sees a new epoch in the state must find its keys.
                self.update_signer(&inner)?;
            }
            self.changes.begin(&touched.rows, last.index);
            self.state.commit(inner, &Marker { index: last.index, meta: applied.encode() })?;
            if touched.roster {
                self.state.view(|state| self.roster.refresh(state))?;
            }
            if touched.versions {
                self.replication.last_created.fetch_max(last.index, Ordering::AcqRel);
            }
            // First, so that whoever sees a new marker also sees the index that reflects it.
            self.replication.change_usable(|usable| usable.apply(last));
            if touched.cluster {
                self.state.view(|state| self.replication.refresh(state))?;
            }
            // After the commit and before any notification: caches rely on this order.
            self.changes.end(&touched.rows, last.index);
            self.applied = applied;
            self.applied_sender.send_replace(Some(last.index));
        }
        for (responder, outcomes) in responses {
            responder.send(outcomes);
        }
        Ok(())
    }

    fn update_signer(&self, state: &impl Read) -> Result<(), Fault> {
        if let Some(key) = current_key(state)? {
            self.signer.follow(&key);
        }
        Ok(())
    }
}

/// Applies one entry, and advances `applied` to it.
pub(crate) fn apply_one(
    state: &mut impl Write,
    applied: &mut Applied,
    entry: Entry,
    trust: &Trust,
    verifier: &dyn SignatureVerifier,
) -> Result<Vec<Outcome>, Fault> {
    let log_id = entry.log_id;
    applied.last_log_id = Some(log_id);
    match entry.payload {
        Payload::Blank => Ok(Vec::new()),
        Payload::Normal(batch) => apply_entry(state, log_id.index, &batch.0, trust, verifier),
        Payload::Membership(members) => {
            applied.membership = StoredMembership::new(Some(log_id), members);
            Ok(Vec::new())
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last_log_id, self.applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        loop {
            let mut run = Vec::with_capacity(RUN_MAX);
            while run.len() < RUN_MAX
                && let Some(entry) = entries.next().await
            {
                run.push(entry?);
            }
            let Some((last, _)) = run.last() else { return Ok(()) };
            entries_synced(&self.log, last.log_id.index).await?;
            blocking(|| self.apply_run(run)).map_err(io::Error::other)?;
        }
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(Builder(Arc::clone(&self.snapshots), Source::Now));
        }
        match blocking(|| self.snapshots.newest()) {
            Ok(newest) => newest.map(|d| Builder(Arc::clone(&self.snapshots), Source::Stored(d))),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "no snapshot can be read");
                None
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(Arc::clone(&self.snapshots), Source::Now)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let applied =
            Applied { last_log_id: meta.last_log_id, membership: meta.last_membership.clone() };
        blocking(|| {
            // If the process exits after the state changed and before the log is purged, the state
            // is ahead of the log. Without this note, that would count as corruption.
            if let Some(last) = applied.last_log_id {
                self.log.expect_snapshot(last.index).map_err(io::Error::other)?;
            }
            let index = applied.last_log_id.map_or(0, |id| id.index);
            self.changes.begin_all(index);
            self.snapshots.install(&snapshot).map_err(io::Error::other)?;
            self.update_signer(&self.state.latest()).map_err(io::Error::other)?;
            self.changes.end_all(index);
            let refreshed = self.state.view(|state| {
                self.roster.refresh(state)?;
                if let Some(last) = applied.last_log_id {
                    self.replication.change_usable(|usable| usable.apply(last));
                }
                self.replication.refresh(state)
            });
            refreshed.map_err(io::Error::other)
        })?;
        self.applied = applied;
        let index = self.applied.last_log_id.map(|id| id.index);
        self.applied_sender.send_replace(index);
        tracing::info!(index, "a snapshot was installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let mut newest = blocking(|| self.snapshots.newest()).map_err(io::Error::other)?;
        let last = |newest: &Option<SnapshotData>| newest.as_ref()?.last_log_id();
        // The keeper may not have replaced a lost snapshot yet.
        if last(&newest).map(|id| id.index) < self.snapshots.lost_index()
            && !self.signer.is_sealed()
        {
            newest = blocking(|| self.snapshots.build()).ok().flatten().or(newest);
        }
        let purged = self.log.purged().map(|(_, marker)| read_log_id(&marker)).transpose()?;
        if last(&newest) < purged && purged <= self.applied.last_log_id {
            // It claims no more than is purged already, so it lets no further entry be purged.
            let applied = Applied { last_log_id: purged, ..self.applied.clone() };
            newest = Some(SnapshotData::placeholder(applied));
        }
        Ok(newest.map(SnapshotData::into_snapshot))
    }
}

/// Gives openraft a snapshot: the newest stored one, or one that is built now.
///
/// The snapshot keeper normally builds or fetches snapshots and then notifies openraft. This
/// builder creates one only for a state that has none.
pub struct Builder(Arc<Snapshots>, Source);

enum Source {
    /// A stored snapshot.
    Stored(SnapshotData),
    /// The current state, signed by this node, or the newest stored snapshot if the node cannot
    /// sign.
    Now,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Self(snapshots, source) = self;
        let data = match source {
            Source::Stored(data) => Some(data.clone()),
            Source::Now => match blocking(|| snapshots.build()).map_err(io::Error::other)? {
                Some(built) => Some(built),
                None => blocking(|| snapshots.newest()).map_err(io::Error::other)?,
            },
        };
        let data = data.ok_or_else(|| io::Error::other("this node cannot sign a snapshot"))?;
        Ok(data.into_snapshot())
    }
}

/// A transaction that records which rows it changes.
struct TrackingTransaction<W> {
    inner: W,
    touched: Touched,
}

impl<W: Read> Read for TrackingTransaction<W> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.inner.get(table, key)
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        self.inner.scan(table, prefix, from, limit)
    }
}

impl<W: Write> Write for TrackingTransaction<W> {
    fn put(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.touched.touch(table, key);
        self.touched.touch_list(table, key, Some(&value));
        self.inner.put(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.touched.touch(table, key);
        self.touched.touch_list(table, key, None);
        self.inner.delete(table, key);
    }
}
