//! The zone gate: the leader holds back a response until the write is as durable as the replication
//! mode requires.
//!
//! Raft commits with any majority. The gate only makes that stricter: an entry that is committed
//! and applied at the leader is acknowledged once the zones hold it ([`crate::zones`]). A data node
//! runs three tasks for this while it leads:
//!
//! - One recomputes, whenever openraft's metrics change, the last index that may be acknowledged.
//! - One proposes the durability marker that makes new key versions usable ([`super::marker`]).
//! - One proposes a new replication mode when a zone falls silent or behind, or returns.
//!
//! All three rely on what the voters reported to this leader. That is safe even for a deposed
//! leader that does not know of its successor yet: entries that were on a disk are still there, and
//! it can commit nothing new.

use std::sync::Arc;
use std::time::Duration;

use ::metrics::{Histogram, histogram};
use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use twinkeep_core::id::Revision;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::replication::{Durability, Mode};
use twinkeep_peer_proto::v1 as pb;
use twinkeep_state::command::{Batch, Command, Proposal};
use twinkeep_storage::Note;

use super::Shared;
use super::marker::MarkerLock;
use crate::blocking::blocking;
use crate::metrics::{self, ZONE_WAIT_SECONDS};
use crate::observe::observe;
use crate::replication::Applied;
use crate::signing::sign_batch;
use crate::transport::{Purpose, reached_in};
use crate::zones::{
    Change, DurabilityStatus, LeaderTerm, ModeMonitor, Probation, View, evaluate_durability,
};

/// How often the leader checks whether a zone has fallen silent.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How often notes are persisted.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed internal proposal, and before a request to the leader is retried. Adds to
/// the write pause during a leadership transfer.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Pause after a proposal that this node could not sign.
const SEALED_PAUSE: Duration = Duration::from_millis(200);

/// The index and durability with which an entry is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reached {
    /// A node that has applied this index shows the change and allows use of its new key versions.
    pub(crate) index: u64,
    /// `None` at a cluster version without replication modes.
    pub(crate) durability: Option<Durability>,
}

/// Why this node did not acknowledge an applied entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GateError {
    /// This node no longer leads; ask the next leader.
    NotLeader,
    /// The entry was not durable before the deadline.
    Late,
}

/// A leadership of this node, and what it may acknowledge now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GateState {
    pub(super) led: LeaderTerm,
    /// The index of the membership under which `status` was computed.
    pub(super) membership_index: u64,
    pub(super) status: DurabilityStatus,
}

/// The history of zone failures. An operator's leadership command or a data voter's restart clears
/// it.
type ZoneProbation = Probation<(Option<Revision>, u64)>;

/// What the leader may acknowledge.
pub(super) struct Gate {
    probation: Mutex<ZoneProbation>,
    pub(super) marker: MarkerLock,
    /// Records how long writes wait at the gate.
    wait: Histogram,
    /// `None` while this node does not lead.
    pub(super) status: watch::Sender<Option<GateState>>,
}

impl Default for Gate {
    fn default() -> Self {
        metrics::register_counters();
        Self {
            probation: Mutex::new(Probation::of_zone()),
            marker: MarkerLock::default(),
            wait: histogram!(ZONE_WAIT_SECONDS),
            status: watch::Sender::new(None),
        }
    }
}

impl Shared {
    /// Waits on the leader until an applied entry may be acknowledged. With `needs_marker`, for an
    /// entry whose outcome includes keys, also waits for the marker of all key versions created so
    /// far.
    pub(crate) async fn acknowledge_here(
        &self,
        index: u64,
        needs_marker: bool,
        deadline: Instant,
    ) -> Result<Reached, GateError> {
        if !self.is_initialized() {
            return Ok(Reached { index, durability: None });
        }
        let waited = timeout_at(deadline, async {
            let mut status = self.gate.status.subscribe();
            let may = |gate_state: &Option<GateState>| {
                gate_state.is_none_or(|gate_state| gate_state.status.durable >= Some(index))
            };
            // The channel closes only when the node is dropped.
            let Ok(status) = status.wait_for(may).await.map(|status| *status) else { return None };
            let durability = Some(status?.status.durability);
            if !needs_marker {
                return Some(Reached { index, durability });
            }
            let unmarked = self.replication.unmarked().borrow().last;
            self.marked(unmarked)
                .await
                .map(|shown_by| Reached { index: shown_by.max(index), durability })
        });
        let began = Instant::now();
        match waited.await {
            Ok(Some(reached)) => {
                self.gate.wait.record(began.elapsed());
                Ok(reached)
            }
            Ok(None) => Err(GateError::NotLeader),
            Err(_) => Err(GateError::Late),
        }
    }

    /// Waits until the marker covers an entry, and returns an index that reflects the marker.
    /// Returns `None` if this node loses leadership first.
    async fn marked(&self, index: u64) -> Option<u64> {
        let mut applied = self.replication.applied();
        let mut status = self.gate.status.subscribe();
        let marked = applied.wait_for(|applied| applied.usable_up_to >= index);
        let deposed = status.wait_for(Option::is_none);
        tokio::select! {
            marked = marked => marked.ok().map(|applied| applied.as_of.max(index)),
            _ = deposed => None,
        }
    }

    /// Waits until the current leader allows the acknowledgement of an entry that any leader has
    /// applied.
    ///
    /// The entry is committed, so every later leader has it.
    pub(crate) async fn acknowledge(
        &self,
        index: u64,
        needs_marker: bool,
        deadline: Instant,
    ) -> Result<Reached, GateError> {
        loop {
            let asked = match self.responsive_leader() {
                Some(leader) if leader != self.me.node.get() => {
                    self.ask_to_acknowledge(leader, index, needs_marker, deadline).await
                }
                _ => self.acknowledge_here(index, needs_marker, deadline).await.ok(),
            };
            if let Some(reached) = asked {
                return Ok(reached);
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(GateError::Late);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn ask_to_acknowledge(
        &self,
        leader: u64,
        index: u64,
        needs_marker: bool,
        deadline: Instant,
    ) -> Option<Reached> {
        let (mut client, header) = self.peer(leader).client(Purpose::Entries).ok()?;
        let header = Some(header);
        let request = pb::AwaitDurableRequest { header, index, needs_marker };
        let mut request = tonic::Request::new(request);
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let asked = client.await_durable(request);
        let response = self.ask_leader(leader, deadline, asked).await?.ok()?;
        match response.into_inner().result? {
            pb::await_durable_response::Result::Reached(reached) => Some(reached_in(&reached)),
            pb::await_durable_response::Result::NotLeader(_) => None,
        }
    }

    /// Re-evaluates durability on every change, for as long as Raft runs.
    pub(super) async fn track_durability(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        let mut applied = self.replication.applied();
        let mut own_applied = self.applied.clone();
        let mut led = None;
        loop {
            if self.refresh_leader_term(&mut led) && led.is_some() {
                // The previous leader may have failed between an entry and its marker.
                let last = self.last_index();
                self.replication.await_marker(last, last);
            }
            let status = led.map(|led| {
                let view = self.view(&led);
                let status = match &view {
                    Some(view) => evaluate_durability(view, &applied.borrow_and_update()),
                    None => DurabilityStatus::UNKNOWN,
                };
                let membership_index = view.map_or(0, |view| view.membership_index);
                GateState { led, membership_index, status }
            });
            self.gate.status.send_if_modified(|current| {
                let moved = *current != status;
                *current = status;
                moved
            });
            let alive = tokio::select! {
                leads = self.until_leading(), if led.is_none() => leads,
                changed = metrics.changed(), if led.is_some() => changed.is_ok(),
                changed = applied.changed(), if led.is_some() => changed.is_ok(),
                changed = own_applied.changed(), if led.is_some() => changed.is_ok(),
                // The passage of time alone can make a voter count as silent.
                () = sleep(POLL_INTERVAL), if led.is_some() => true,
            };
            if !alive {
                self.gate.status.send_replace(None);
                return;
            }
        }
    }

    /// Proposes replication modes for as long as Raft runs. Sleeps while this node follows.
    pub(super) async fn manage_replication_mode(self: Arc<Self>) {
        let (mut led, mut watch) = (None, ModeMonitor::default());
        let mut status = self.gate.status.subscribe();
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            // A new leader starts its wait for the zones at once: after a zone loss, that wait adds
            // to the write outage.
            let term =
                |gate_state: &Option<GateState>| gate_state.map(|gate_state| gate_state.led.term);
            let seen = term(&status.borrow_and_update());
            let moved =
                async { status.wait_for(|gate_state| term(gate_state) != seen).await.is_ok() };
            tokio::select! {
                () = sleep(POLL_INTERVAL), if led.is_some() || seen.is_some() => {}
                is_open = moved => if !is_open { return },
            }
            if self.refresh_leader_term(&mut led) {
                watch = ModeMonitor::default();
            }
            self.hold_own_lease();
            let applied = self.replication.applied().borrow().clone();
            let view = led.and_then(|led| self.view(&led)).filter(|_| applied.is_initialized);
            let Some(view) = view else { continue };
            let probation = self.zone_probation(&applied);
            let change = watch.poll(&view, &applied.mode, &probation, Instant::now());
            if let Some(Change { to, why }) = change {
                let (from, mode) = (applied.mode, to.to_string());
                let expected = applied.revision;
                if let Mode::Degraded { zone } = &to
                    && !self.leases.grants.lock().refuse(zone, expected, Instant::now())
                {
                    continue;
                }
                let command = Command::SetReplicationMode { to: to.clone(), expected };
                if self.propose_internal(command).await {
                    metrics::mode_changed(&to);
                    tracing::warn!(%from, %mode, why, "the replication mode has changed");
                }
                watch.reset_poll_time();
            }
        }
    }

    /// Once a second, persists the newest sync lease, the freshness stamp and peers'
    /// acknowledgements, for as long as Raft runs.
    pub(super) async fn persist_notes(self: Arc<Self>) {
        let mut written = [None, None, None];
        while observe(&self.raft, |metrics| metrics.running_state.is_ok()) {
            sleep(WRITE_INTERVAL).await;
            let stamp = self.fresh.stamp().map(|stamp| stamp.encode());
            // Commits to the state are not synced. A power cut must not leave a state that is older
            // than the stamp says.
            if let Err(error) = blocking(|| self.state.flush()) {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "the state cannot be synced; its age is not persisted");
                continue;
            }
            let _turn = self.fresh.persisting.lock();
            let stamp = stamp.filter(|_| !self.fresh.is_given_up());
            let acknowledged = self.boot.ledger.take_unpersisted();
            let notes = [
                (Note::SyncLease, self.leases.holder.held().map(|lease| lease.encode().into())),
                (Note::Freshness, stamp.map(Bytes::from)),
                (Note::Acknowledged, acknowledged),
            ];
            let mut changed = Vec::new();
            for ((note, bytes), written) in notes.into_iter().zip(&mut written) {
                if let Some(bytes) = bytes.filter(|bytes| written.as_ref() != Some(bytes)) {
                    *written = Some(bytes.clone());
                    changed.push((note, bytes));
                }
            }
            if changed.is_empty() {
                continue;
            }
            if let Err(error) = self.disk.save_notes_then(changed, Box::new(|_| ())) {
                // A log failure stops the node and is reported there.
                return tracing::debug!(%error, "notes were not persisted");
            }
        }
    }

    /// Signs an internal command. Returns `None` if this node is sealed.
    pub(super) fn sign_internal(&self, command: Command) -> Option<Bytes> {
        let proposal = Proposal { actor: None, token: None, command, guard: None };
        let not_after_ms = Batch::expiry(self.clock.unix_ms(), self.replicated_ms());
        let batch = Batch { not_after_ms, commands: vec![proposal] };
        Some(sign_batch(self.me, &*self.signer, &batch)?.to_bytes().into())
    }

    /// Proposes an internal command, and returns whether it was applied. Pauses briefly after a
    /// failure, so that the caller can retry at once.
    pub(super) async fn propose_internal(&self, command: Command) -> bool {
        let Some(signed) = self.sign_internal(command) else {
            // A sealed leader cannot sign markers or modes, so an unsealed node takes over if there
            // is one.
            tracing::debug!("this leader is sealed and cannot sign markers or modes");
            self.yield_to_unsealed().await;
            sleep(SEALED_PAUSE).await;
            return false;
        };
        // No time limit would suit every disk, and a repeat could not overtake this entry.
        let (term, mut status) = (self.led_term(), self.gate.status.subscribe());
        let written = tokio::select! {
            biased;
            written = self.write([signed]) => Some(written),
            _ = status.wait_for(|state| state.map(|state| state.led.term) != term) => None,
        };
        match written {
            Some(Ok(done))
                if matches!(done.response.outcomes.as_slice(), [Outcome::Applied(_)]) =>
            {
                return true;
            }
            Some(Ok(done)) => {
                tracing::debug!(outcomes = ?done.response.outcomes, "outdated internal proposal")
            }
            Some(Err(error)) => tracing::debug!(%error, "the internal proposal failed"),
            None => tracing::debug!("the leadership ended before the internal proposal"),
        }
        sleep(RETRY_PAUSE).await;
        false
    }

    /// Adds the applied mode to the history of zone failures, and returns that history. Every data
    /// node calls this regularly, so that the history survives an election.
    pub(super) fn zone_probation(&self, applied: &Applied) -> ZoneProbation {
        let (roster, records) = (&self.roster, self.roster.records());
        let voters =
            records.keys().filter(|node| roster.is_data(**node) && roster.is_voter(**node));
        let starts = voters.map(|node| self.boot.ledger.newest(*node)).fold(0, u64::wrapping_add);
        let mut probation = self.gate.probation.lock();
        probation.pardon_on_change((applied.leadership_revision, starts));
        match applied.mode {
            Mode::Degraded { .. } => probation.failed(Instant::now()),
            Mode::Recovering { .. } => probation.returned(false, Instant::now()),
            Mode::Sync => probation.returned(true, Instant::now()),
        }
        *probation
    }

    fn last_index(&self) -> u64 {
        observe(&self.raft, |metrics| metrics.last_log_index).unwrap_or(0)
    }

    /// Updates `led` to this node's current leadership, if any, and returns whether it changed.
    fn refresh_leader_term(&self, led: &mut Option<LeaderTerm>) -> bool {
        let term = self.led_term();
        if led.map(|led| led.term) == term {
            return false;
        }
        // A voter responds only once it has synced its vote.
        let first_response_timeout = self.election.vote_time()
            + self.config.timing.first_response_timeout(self.leases.was_asked_to_lead());
        *led = term.map(|term| LeaderTerm { term, since: Instant::now(), first_response_timeout });
        true
    }

    /// Returns since when this node has been the leader.
    pub(crate) fn led_since(&self) -> Option<Instant> {
        let led = self.gate.status.borrow().map(|gate_state| gate_state.led)?;
        // The durability task may not have noticed a new term yet.
        (self.led_term() == Some(led.term)).then_some(led.since)
    }

    fn view(&self, led: &LeaderTerm) -> Option<View> {
        let (applied, assessments) = (self.applied_index(), self.assessments(led.term));
        let view = observe(&self.raft, |metrics| {
            // A halted leader's match indexes may include entries that a voter has lost.
            let is_halted = self.boot.ledger.is_halted(&metrics.vote);
            if is_halted {
                None
            } else {
                View::read(metrics, &self.roster, applied, led, &assessments)
            }
        })?;
        Some(View { leased: self.leases.grants.lock().leased(Instant::now()), ..view })
    }
}
