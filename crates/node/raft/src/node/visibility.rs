//! Waits briefly until the other data nodes have applied a change that revokes nothing.
//!
//! Unlike the revocation [barrier](super::barrier), this needs no leader, waits for no lease and
//! syncs nothing. Nodes that do not confirm in time are reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use twinkeep_core::id::NodeId;
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::replication::Mode;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_peer_proto::v1 as pb;

use super::Shared;
use crate::confirmations::Confirmations;
use crate::transport::Purpose;

/// Longest wait for a node.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// What this node knows about the visibility of its writes.
#[derive(Default)]
pub(super) struct Visibility {
    /// What the other data nodes have applied.
    applied_by: Confirmations,
    /// This node's last write that succeeded without a zone.
    single_zone_index: AtomicU64,
}

impl Visibility {
    /// Records that a write has already waited for the other zone in vain.
    pub(super) fn note_single_zone(&self, index: u64) {
        self.single_zone_index.fetch_max(index, Ordering::Relaxed);
    }
}

impl Shared {
    /// Returns the other data nodes that have not confirmed an entry within [`WAIT_MAX`]. Does not
    /// wait for a node that is known to be unavailable.
    pub(super) async fn await_visible(&self, index: u64, deadline: Instant) -> Vec<NodeId> {
        // Reserve time for the response.
        let deadline = (deadline - self.config.timing.exchange).min(Instant::now() + WAIT_MAX);
        let Visibility { applied_by, single_zone_index } = &self.visibility;
        applied_by.request(index);
        let (records, term) = (self.roster.records(), self.led_term());
        // The write has already waited for the other zone in vain.
        let was_late = index <= single_zone_index.load(Ordering::Relaxed)
            && self.replication.applied().borrow().mode == Mode::Sync;
        let home = self.leader().and_then(|leader| self.zone_of(leader)).filter(|_| was_late);
        let mut waits = Vec::new();
        for record in records.values() {
            if !self.is_data_peer(record) {
                continue;
            }
            let node = record.id.get();
            let has_stopped = term.is_some_and(|term| self.links.returned_leases.has(term, node));
            let zone = &record.placement.zone;
            let votes_there =
                |of: &NodeRecord| of.standing == Standing::Voter && of.placement.zone == *zone;
            let is_late = home.as_ref().is_some_and(|home| home != zone)
                && records.values().any(|of| self.is_data_peer(of) && votes_there(of));
            waits.push(async move {
                let confirmed = applied_by.until_confirmed_or_silent(node, index, WAIT_MAX);
                let has_applied = tokio::select! {
                    biased;
                    confirmed = timeout_at(deadline, confirmed) => confirmed == Ok(true),
                    () = std::future::ready(()), if has_stopped || is_late => false,
                    () = self.until_zone_is_lost(&record.placement.zone) => false,
                };
                (!has_applied).then_some(record.id)
            });
        }
        join_all(waits).await.into_iter().flatten().collect()
    }

    /// Waits until the replication mode says that a zone is unavailable. The write that waited for
    /// that mode may be acknowledged before this node has applied the mode.
    async fn until_zone_is_lost(&self, zone: &ZoneName) {
        let mut applied = self.replication.applied();
        let is_lost = applied.wait_for(
            |applied| matches!(&applied.mode, Mode::Degraded { zone: lost } if lost == zone),
        );
        // `self` keeps the channel open.
        let _ = is_lost.await;
    }

    /// Asks the other data nodes for the entries that callers wait for; never returns.
    pub(super) async fn collect_confirmations(self: Arc<Self>, stored: Stored) {
        let confirmations = match stored {
            Stored::InMemory => &self.visibility.applied_by,
            Stored::OnDisk => &self.barrier.synced_by,
        };
        let shared: &Self = &self;
        let ask = move |node: u64, index: u64| shared.ask_applied(node, index, stored);
        confirmations.run(move || shared.data_peers(), ask).await;
    }

    /// Waits until a node has applied an entry, and returns the index that it confirms.
    pub(super) async fn ask_applied(&self, node: u64, index: u64, stored: Stored) -> Option<u64> {
        let (mut client, header) = self.peer(node).client(Purpose::Entries).ok()?;
        self.links.flush(node);
        let without_sync = stored == Stored::InMemory;
        let (header, watermark) = (Some(header), self.links.watermark());
        let request = pb::AwaitAppliedRequest { header, index, without_sync, watermark };
        let response = client.await_applied(request).await.ok()?;
        Some(response.into_inner().index)
    }

    fn data_peers(&self) -> Vec<u64> {
        let records = self.roster.records();
        records.values().filter(|record| self.is_data_peer(record)).map(|r| r.id.get()).collect()
    }

    fn is_data_peer(&self, record: &NodeRecord) -> bool {
        record.role == NodeRole::Data
            && record.standing != Standing::Removed
            && record.id != self.me.node
    }
}

/// Where a node must have an applied entry before it confirms the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    /// Readers see it, but a power cut may undo it until the node has caught up again.
    InMemory,
    /// The state is synced.
    OnDisk,
}
