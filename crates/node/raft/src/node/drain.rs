//! Graceful leadership transfer: a planned stop must not cost an election timeout.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::metrics::RaftMetrics;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Shared;
use super::visibility::Stored;
use crate::observe::observe;
use crate::types::TypeConfig;
use crate::zones::successor;

/// Longest wait for the successor to apply the entries that it holds.
const READY_MAX: Duration = Duration::from_secs(1);
/// Pause before the successor is asked again.
const READY_RETRY: Duration = Duration::from_millis(10);

/// The deadline passed and this node still leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no other data node could take over leadership in time")]
pub struct StillLeader;

impl Shared {
    /// If this node leads, chooses a successor and waits until it has caught up and the sync leases
    /// have expired. Writes continue meanwhile.
    pub(super) async fn prepare_successor(&self) {
        let Some(leader) = self.leading().filter(|_| !self.is_removed()) else { return };
        let successor = self.successor();
        *leader.successor.lock() = successor;
        if let Some(successor) = successor {
            self.end_sync_leases().await;
            self.wait_successor_ready(successor).await;
        }
    }

    /// Transfers leadership, if this node has it and a successor is available, and continues as a
    /// follower.
    pub(super) async fn step_down(&self, why: &'static str) {
        if let Some(successor) = self.successor().filter(|_| self.leads()) {
            self.transfer(successor, why).await;
        }
    }

    /// Waits, for at most [`READY_MAX`], until a node has applied what this node has, and returns
    /// whether it did. A new leader must apply its log before it can respond to a write, and a node
    /// that has just returned may have a second of work left.
    pub(super) async fn wait_successor_ready(&self, successor: u64) -> bool {
        let Some(applied) = self.applied_index() else { return false };
        let ready = async {
            while self.ask_applied(successor, applied, Stored::InMemory).await.is_none() {
                // All nodes may be stopping together.
                if !self.candidates().iter().any(|c| c.node == successor && c.can_take_over()) {
                    return false;
                }
                sleep(READY_RETRY).await;
            }
            true
        };
        let is_ready = timeout(READY_MAX, ready).await == Ok(true);
        if !is_ready {
            tracing::info!(successor, "the next leader is not ready");
        }
        is_ready
    }

    /// Stops accepting proposals and campaigning, and transfers leadership if this node has it.
    ///
    /// # Errors
    /// [`StillLeader`] when no node took over before the deadline.
    pub(super) async fn drain(&self, deadline: Instant) -> Result<(), StillLeader> {
        if self.successor().is_some() {
            // Writes are still accepted. After a timeout, the transfer below times out too.
            let _ = timeout_at(deadline, self.end_sync_leases()).await;
        }
        self.draining.store(true, Ordering::SeqCst);
        timeout_at(deadline, self.transfer_leadership()).await.map_err(|_| StillLeader)
    }

    /// Resigns each halted leadership of this node, one that counted entries which a voter has
    /// lost. The successor counts replicas from scratch.
    pub(super) async fn resign_halted_leaderships(self: Arc<Self>) {
        loop {
            self.boot.ledger.halted.notified().await;
            let lost = observe(&self.raft, |metrics| self.boot.ledger.is_halted(&metrics.vote));
            if !lost {
                continue;
            }
            tracing::error!(
                "this leader counted entries that a voter has lost; transferring leadership"
            );
            // Meanwhile this node is periodically silent, so that the others can elect a node that
            // it cannot transfer to.
            self.transfer_leadership().await;
        }
    }

    /// Transfers leadership to the best successor, and retries until this node no longer leads.
    pub(super) async fn transfer_leadership(&self) {
        while self.leads() {
            if let Some(successor) = self.successor() {
                tracing::info!(successor, "transferring leadership");
                self.start_transfer(successor).await;
            }
            // A failed transfer is then retried, with another node if there is one.
            sleep(self.config.timing.exchange).await;
            if self.is_removed() {
                // The other nodes ignore a removed node and elect a new leader.
                return;
            }
        }
    }

    /// Returns whether this node knows that it was removed from the cluster.
    pub(super) fn is_removed(&self) -> bool {
        self.roster.is_removed(self.me.node.get())
    }

    /// Asks a node to take over, once that cannot cut a sync lease short.
    pub(super) async fn start_transfer(&self, successor: u64) {
        let term = self.end_sync_leases().await;
        let Some(leader) = self.leading() else { return };
        // openraft stops its heartbeats for a transfer, and gives the successor too little time for
        // a slow sync. So the log must be on that disk first.
        let _no_proposals = leader.handover.write().await;
        let limit = self.config.timing.exchange + 3 * leader.progress.lock().pace;
        let is_stored = |metrics: &RaftMetrics<TypeConfig>| {
            let Some(matches) = &metrics.replication else { return true };
            let matched = matches.get(&successor).copied().flatten().map(|id| id.index);
            matched >= metrics.last_log_index || self.boot.ledger.is_halted(&metrics.vote)
        };
        // After a timeout, the transfer may still succeed.
        let _ = self.raft.wait(Some(limit)).metrics(is_stored, "the successor has the log").await;
        if term.is_some() && term == self.led_term() {
            // An error means that Raft has stopped, so this node no longer leads.
            let _ = self.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// Returns the voting data node that should lead next: the prepared successor, if it is still
    /// ready.
    fn successor(&self) -> Option<u64> {
        let candidates = self.candidates();
        let prepared = *self.leading()?.successor.lock();
        let prepared = candidates.iter().find(|c| Some(c.node) == prepared && c.is_ready());
        if let Some(prepared) = prepared {
            return Some(prepared.node);
        }
        let leadership = self.replication.applied().borrow().leadership.clone();
        successor(&candidates, self.own_zone().as_ref(), &leadership)
    }
}
