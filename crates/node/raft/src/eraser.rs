//! Removes deleted key material from this node's files.
//!
//! A deleted row stays in RocksDB's files, in snapshots, and in the log entry that created it.
//! After an [`Erasure`], every node scrubs its state, replaces its snapshots with one of a scrubbed
//! state, and purges and rewrites its log, at the times that [`Schedule`] sets.
//!
//! The state and each snapshot record how far they are scrubbed, and every step reads that first.
//! An installed or fetched snapshot that still has the material is therefore noticed, and a restart
//! repeats only the log's rewrite.

mod schedule;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::Instant;
use twinkeep_core::clock::{UnixMs, now_ms};
use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::record::Record as _;
use twinkeep_core::state::Fault;

use self::schedule::Schedule;
use crate::blocking::blocking;
use crate::node::Shared;
use crate::snapshot_keeper::{Source, renew};
use crate::{metrics, purge};

/// Wait between attempts to get a snapshot.
const RETRY: Duration = Duration::from_secs(2);
/// A late erasure uses [`Source::Repeated`] in one of this many attempts.
const REPEAT_EVERY: u64 = 10;
/// Wait after a failure of the disk.
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

/// Tracks the erasures in progress.
pub(crate) struct Eraser {
    schedule: Schedule,
    /// The replicated clock at the last step. A deletion that was not applied then is no older.
    seen_ms: UnixMs,
    /// The index up to which the log is being purged.
    purging: Option<u64>,
    /// The last deletion that is in no file any more.
    erased: u64,
    /// Attempts to get a snapshot so far, and the earliest time for the next.
    renewals: u64,
    renew_at: Instant,
    /// The end of the wait after a failure.
    resume_at: Instant,
}

impl Eraser {
    pub(crate) fn new(deadline: Duration) -> Self {
        metrics::erased(0);
        let (schedule, now) = (Schedule::new(deadline), Instant::now());
        Self {
            schedule,
            seen_ms: 0,
            purging: None,
            erased: 0,
            renewals: 0,
            renew_at: now,
            resume_at: now,
        }
    }

    /// Does the work that is due, if any.
    pub(crate) async fn step(&mut self, shared: &Arc<Shared>) {
        // A store that fails stops the node.
        let Ok((erasure, replicated_ms)) = last_erasure(shared) else { return };
        let seen_ms = std::mem::replace(&mut self.seen_ms, replicated_ms);
        let Some(Erasure { index }) = erasure else { return };
        // A deletion that is found at startup counts as overdue, so restarts cannot postpone it.
        let age = Duration::from_millis(shared.clock.unix_ms().saturating_sub(seen_ms));
        self.schedule.note_deletion(index, age, Instant::now());
        if Instant::now() < self.resume_at {
            return;
        }
        if let Err(error) = self.erase(shared, index).await {
            tracing::error!(error = &*error as &dyn Error, "deleted key material is still on disk");
            self.resume_at = Instant::now() + RETRY_AFTER_ERROR;
        }
    }

    async fn erase(&mut self, shared: &Arc<Shared>, index: u64) -> Result<(), Failure> {
        blocking(|| shared.snapshots.discard_inboxes_before(self.erased))?;
        let started = Instant::now();
        let scrubs = shared.state.scrubbed()? < index && self.schedule.is_scrub_due(started);
        if scrubs {
            let state = Arc::clone(&shared.state);
            spawn_blocking(move || state.scrub(index)).await??;
            self.renew_at = started;
        }
        let scrubbed = self.replace_snapshots(shared).await?;
        if scrubs {
            self.schedule.note_scrub(started.elapsed(), Instant::now());
        }
        self.purge_log(shared, scrubbed).await
    }

    /// Returns the index up to which both the state and all snapshots are scrubbed.
    async fn replace_snapshots(&mut self, shared: &Shared) -> Result<u64, Failure> {
        let in_state = shared.state.scrubbed()?;
        let mut in_snapshots = blocking(|| shared.snapshots.remove_unscrubbed())?;
        if in_snapshots < in_state && self.renew_at <= Instant::now() {
            self.renewals += 1;
            let source = match self.schedule.is_late(Instant::now()) {
                false => Source::Builder,
                true if self.renewals.is_multiple_of(REPEAT_EVERY) => Source::Repeated,
                true => Source::Any,
            };
            if renew(shared, source).await {
                shared.raft.trigger().snapshot().await?;
                in_snapshots = blocking(|| shared.snapshots.remove_unscrubbed())?;
            }
            self.renew_at = Instant::now() + RETRY;
        }
        Ok(in_snapshots.min(in_state))
    }

    async fn purge_log(&mut self, shared: &Shared, scrubbed: u64) -> Result<(), Failure> {
        if self.purging.is_none() {
            let now = Instant::now();
            let target = self.schedule.purge_target(scrubbed, applied_everywhere(shared), now);
            let awaited = target.and_then(|index| blocking(|| awaited_node(shared, index)));
            let waits = awaited.is_some() && self.schedule.may_hold(now);
            *shared.erasure_waits_for.lock() = awaited.filter(|_| waits);
            if awaited.is_some() && !waits {
                shared.links.cancel_transfers();
            }
            self.purging = target.filter(|_| !waits);
        }
        let Some(index) = self.purging else { return Ok(()) };
        if shared.disk.purged().is_none_or(|(purged, _)| purged < index) {
            // openraft purges only entries that a snapshot known to it covers.
            shared.raft.trigger().snapshot().await?;
            purge::force(shared, index).await;
            return Ok(());
        }
        let log = Arc::clone(&shared.disk);
        spawn_blocking(move || log.scrub()).await??;
        let next = shared.applied_index().map_or(0, |applied| applied + 1);
        blocking(|| shared.snapshots.discard_inboxes_before(next))?;
        (self.purging, self.erased) = (None, index);
        self.schedule.note_purge(index);
        metrics::erased(index);
        tracing::info!(index, "deleted key material was removed from this node's files");
        Ok(())
    }
}

/// Returns a node whose catch-up needs files with the deletions up to an index.
fn awaited_node(shared: &Shared, index: u64) -> Option<u64> {
    let needs_log = purge::holds(shared).into_iter().find(|hold| hold.index < index);
    needs_log.map(|hold| hold.node).or_else(|| {
        shared.links.transfers().into_iter().find_map(|(node, transfer)| {
            let scrubbed = shared.state.scrubbed_in(&transfer.running?.snapshot).unwrap_or(0);
            (scrubbed < index).then_some(node)
        })
    })
}

/// Returns the last erasure and the replicated clock, from one point in time.
fn last_erasure(shared: &Shared) -> Result<(Option<Erasure>, UnixMs), Fault> {
    shared.state.view(|state| Ok((Erasure::load(state, &())?, now_ms(state)?)))
}

/// Returns the last entry that every other node is known to have applied.
fn applied_everywhere(shared: &Shared) -> u64 {
    let (records, peer_infos) = (shared.roster.records(), shared.links.peer_infos());
    let is_peer = |node: &u64| *node != shared.me.node.get() && !shared.roster.is_removed(*node);
    let applied = |node: u64| peer_infos.get(&node).and_then(|peer| peer.applied_index);
    let peers = records.keys().copied().filter(is_peer);
    peers.map(|node| applied(node).unwrap_or(0)).min().unwrap_or(u64::MAX)
}
