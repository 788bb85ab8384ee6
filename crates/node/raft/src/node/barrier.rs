//! The revocation barrier.
//!
//! The leader determines which nodes may lack a revocation (a key disabled, a role revoked). It
//! asks each node, and for a node that does not respond, it waits out the longest lease that the
//! node can hold. It does not wait for a node that has returned its lease. Concurrent barriers
//! share their requests and syncs ([`crate::confirmations`]). The caller then waits out the grace
//! periods of those nodes (ADR 121).
//!
//! A lease from a later read index request is harmless. Its index is determined after the
//! revocation was committed, and the node must apply that index first. So the requests that this
//! leader saw up to the commit suffice, even if it has lost leadership by the time it responds.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};
use twinkeep_core::id::NodeId;
use twinkeep_core::topology::NodeRole;
use twinkeep_peer_proto::v1 as pb;

use super::Shared;
use crate::blocking::blocking;
use crate::confirmations::{Confirmations, SyncedIndex};
use crate::freshness::latest_expiry;
use crate::transport::Purpose;
use crate::zones::LeaderTerm;

/// Pause before the leader is asked again. Adds to the write pause during a leadership transfer.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// What the data nodes have applied and synced. It stays true across terms.
#[derive(Default)]
pub(super) struct Barrier {
    pub(super) synced_by: Confirmations,
    own: SyncedIndex,
}

/// A node that is not known to have applied a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Laggard {
    /// The node.
    pub node: NodeId,
    /// Time until its freshness lease has certainly expired, in milliseconds; negative once it has.
    pub lease_left_ms: i64,
    /// The last entry that it is known to have applied and synced.
    pub synced_index: u64,
    /// Whether it has returned its lease at a clean stop.
    pub has_stopped: bool,
}

/// No leader reported in time which nodes have applied a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader reported in time which nodes have applied the change")]
pub struct BarrierError;

impl Shared {
    /// Runs the revocation barrier on the current leader.
    pub(super) async fn revocation_barrier(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Vec<Laggard>, BarrierError> {
        if !self.is_initialized() {
            return Err(BarrierError);
        }
        // Each node on the way reserves time for its response.
        let deadline = deadline - self.config.timing.exchange;
        loop {
            let response = match self.responsive_leader() {
                Some(leader) if leader != self.me.node.get() => {
                    self.forward_barrier(leader, index, deadline).await
                }
                _ => self.barrier_on_leader(index, deadline).await,
            };
            if let Some(laggards) = response {
                return laggards.into_iter().map(laggard).collect();
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(BarrierError);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn forward_barrier(
        &self,
        leader: u64,
        index: u64,
        deadline: Instant,
    ) -> Option<Vec<pb::Laggard>> {
        let (mut client, header) = self.peer(leader).client(Purpose::Entries).ok()?;
        let left = deadline
            .saturating_duration_since(Instant::now())
            .saturating_sub(self.config.timing.exchange);
        let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let request = pb::AwaitEverywhereRequest { header: Some(header), index, timeout_ms };
        let asked = client.await_everywhere(request);
        let response = self.ask_leader(leader, deadline, asked).await?.ok()?;
        match response.into_inner().result? {
            pb::await_everywhere_response::Result::Laggards(laggards) => Some(laggards.nodes),
            pb::await_everywhere_response::Result::NotLeader(_) => None,
        }
    }

    /// Runs the barrier on this node; `None` when it is not the leader or cannot run it yet.
    pub(crate) async fn barrier_on_leader(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Option<Vec<pb::Laggard>> {
        // The leader must have applied the entry itself.
        if self.applied_index() < Some(index) {
            return None;
        }
        let leader = self.leading()?;
        let LeaderTerm { term, since, .. } = leader.led;
        // First, so that all nodes sync at the same time.
        let synced_by = &self.barrier.synced_by;
        synced_by.request(index);
        self.sync_applied(index).await.ok()?;
        let length = self.replication.freshness_lease();
        let records = self.roster.records();
        let serving = records.values().filter(|record| record.role == NodeRole::Data);
        let others = serving.map(|record| record.id.get()).filter(|id| *id != self.me.node.get());
        let asked = others.map(|node| {
            let expiry = leader.freshness_leases.expiry(node, length, since);
            // A removed node requested its last lease before this process learned of the removal.
            let removed = self.roster.removed_at(node);
            let expiry =
                removed.map_or(expiry, |at| expiry.min(latest_expiry(Some(at), length, at)));
            async move {
                let has_stopped = tokio::select! {
                    biased;
                    () = synced_by.until_confirmed(node, index), if removed.is_none() => {
                        return None;
                    }
                    () = self.links.returned_leases.until_returned(term, node) => true,
                    () = sleep_until(expiry.min(deadline)) => false,
                };
                let left_ms = signed_ms(expiry, Instant::now());
                Some(pb::Laggard {
                    node_id: node,
                    lease_left_ms: if has_stopped { left_ms.min(0) } else { left_ms },
                    synced_index: synced_by.confirmed(node),
                    has_stopped,
                })
            }
        });
        Some(join_all(asked).await.into_iter().flatten().collect())
    }

    /// Syncs the state up to an applied entry, unless it already is, and returns the synced index.
    /// A power cut must not undo what this node confirms for the barrier.
    pub(crate) async fn sync_applied(&self, index: u64) -> Result<u64, tonic::Status> {
        let sync = || {
            // Read first: later entries may miss the sync.
            let applied = self.applied_index().unwrap_or(0);
            blocking(|| self.state.flush()).map(|()| applied)
        };
        self.barrier.own.cover(index, sync).await.map_err(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "the state cannot be synced");
            tonic::Status::internal("the state cannot be synced")
        })
    }
}

fn laggard(laggard: pb::Laggard) -> Result<Laggard, BarrierError> {
    Ok(Laggard {
        node: NodeId::new(laggard.node_id).map_err(|_| BarrierError)?,
        lease_left_ms: laggard.lease_left_ms,
        synced_index: laggard.synced_index,
        has_stopped: laggard.has_stopped,
    })
}

/// Returns `to - from` in milliseconds, rounded up; negative when `to` is earlier.
fn signed_ms(to: Instant, from: Instant) -> i64 {
    let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    match to.checked_duration_since(from) {
        Some(left) => ms(left.saturating_add(Duration::from_nanos(999_999))),
        None => -ms(from - to),
    }
}
