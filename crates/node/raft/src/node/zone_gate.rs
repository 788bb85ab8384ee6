//! The zone gate: the leader holds back a response until the write is in every zone, or until it
//! has waited long enough, and reports which (ADR 123).
//!
//! Raft commits with any majority. The gate only makes that stricter, and relies on what the voters
//! reported to this leader. That is safe even for a deposed leader that does not know of its
//! successor yet: entries that were on a disk are still there, and it can commit nothing new.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout_at};
use twinkeep_core::replication::Durability;
use twinkeep_peer_proto::v1 as pb;

use super::Shared;
use super::leader::Leader;
use crate::observe::{majority_acked_at, observe};
use crate::transport::{Purpose, reached_in};
use crate::zones::{DurabilityStatus, POLL_INTERVAL, View};

/// Pause before a request to the leader is retried. Adds to the write pause during a transfer.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How often the gate looks at the clock while it holds a response back.
const WAITING_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The index and durability with which an entry is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reached {
    /// A node that has applied this index shows the change.
    pub(crate) index: u64,
    /// `None` before the cluster is initialized.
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

impl Shared {
    /// Waits on the leader until an applied entry may be acknowledged.
    pub(crate) async fn acknowledge_here(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Reached, GateError> {
        if !self.is_initialized() {
            return Ok(Reached { index, durability: None });
        }
        let leader = self.leading().ok_or(GateError::NotLeader)?;
        let (mut gate, began) = (leader.gate.subscribe(), Instant::now());
        let released = async {
            let is_decided = |status: &Option<DurabilityStatus>| {
                status.is_none_or(|status| status.of(index).is_some())
            };
            let durability = (*gate.wait_for(is_decided).await.ok()?)?.of(index);
            Some(Reached { index: self.marked(&leader, index).await?, durability })
        };
        let reached = timeout_at(deadline, released).await.map_err(|_| GateError::Late)?;
        leader.gate_wait.record(began.elapsed());
        reached.ok_or(GateError::NotLeader)
    }

    /// Waits until the current leader allows the acknowledgement of an entry that any leader has
    /// applied.
    ///
    /// The entry is committed, so every later leader has it.
    pub(crate) async fn acknowledge(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Reached, GateError> {
        loop {
            let asked = match self.responsive_leader() {
                Some(leader) if leader != self.me.node.get() => {
                    self.ask_to_acknowledge(leader, index, deadline).await
                }
                _ => self.acknowledge_here(index, deadline).await.ok(),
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
        deadline: Instant,
    ) -> Option<Reached> {
        let (mut client, header) = self.peer(leader).client(Purpose::Entries).ok()?;
        let request = pb::AwaitDurableRequest { header: Some(header), index, needs_marker: true };
        let mut request = tonic::Request::new(request);
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let asked = client.await_durable(request);
        let response = self.ask_leader(leader, deadline, asked).await?.ok()?;
        match response.into_inner().result? {
            pb::await_durable_response::Result::Reached(reached) => {
                Some(self.take_reached(leader, &reached))
            }
            pb::await_durable_response::Result::NotLeader(_) => None,
        }
    }

    /// Reads a leader's acknowledgement, and accepts the watermark in it.
    pub(super) fn take_reached(&self, leader: u64, reached: &pb::Reached) -> Reached {
        self.links.take_watermark(leader, reached.watermark);
        reached_in(reached)
    }

    /// Re-evaluates durability on every change, until the leadership ends.
    pub(super) async fn track_durability(&self, leader: &Leader) {
        let mut metrics = self.raft.metrics();
        let mut own_applied = self.applied.clone();
        // The previous leader may have failed between an entry and its marker. The first leader
        // has no predecessor, and cannot sign a marker until `init` has returned.
        if leader.led.term > 1 {
            let last = observe(&self.raft, |metrics| metrics.last_log_index).unwrap_or(0);
            self.replication.last_created.store(last, Ordering::Release);
        }
        while self.led_term() == Some(leader.led.term) {
            let status = self.evaluate(leader);
            let is_waiting = status.is_some_and(|status| status.released < self.applied_index());
            let pause = if is_waiting { WAITING_POLL_INTERVAL } else { POLL_INTERVAL };
            let status = Some(status.unwrap_or_default());
            leader.gate.send_if_modified(|current| std::mem::replace(current, status) != status);
            let is_running = tokio::select! {
                changed = metrics.changed() => changed.is_ok(),
                changed = own_applied.changed() => changed.is_ok(),
                () = sleep(pause) => true,
            };
            if !is_running {
                return;
            }
        }
    }

    /// Computes what may be acknowledged, and moves the sync leases and the watermark with it.
    fn evaluate(&self, leader: &Leader) -> Option<DurabilityStatus> {
        // Read before the view: a later confirmation could be one of another term.
        let confirmed_at = observe(&self.raft, |metrics| {
            // openraft itself transfers the leadership of a node that has left the membership.
            let votes = metrics.membership_config.voter_ids().any(|node| node == metrics.id);
            majority_acked_at(metrics).filter(|_| votes)
        });
        let view = self.view(leader)?;
        let applied = self.replication.applied().borrow().clone();
        let status =
            leader.sync_leases.lock().evaluate(view, &applied, confirmed_at, Instant::now());
        if let Some(released) = status.released.filter(|_| applied.has_watermark) {
            self.replication.change_usable(|usable| usable.release(released));
        }
        Some(status)
    }

    /// Returns what a leader knows of the voters; `None` if it must not rely on that.
    pub(super) fn view(&self, leader: &Leader) -> Option<View> {
        let (applied, progress) = (self.applied_index(), leader.progress.lock());
        observe(&self.raft, |metrics| {
            // A halted leader's match indexes may include entries that a voter has lost.
            if metrics.current_term != leader.led.term || self.boot.ledger.is_halted(&metrics.vote)
            {
                return None;
            }
            View::read(metrics, &self.roster, applied, &leader.led, &progress)
        })
    }
}
