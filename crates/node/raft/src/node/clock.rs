//! The replicated clock: a leader that is an unsealed data node proposes its time ahead of a batch.
//!
//! A leader cannot add a timestamp to batches that other nodes signed, so time is a separate
//! command. The leader proposes it only if its clock agrees with another data node in each
//! reachable zone, including its own, and with at least one node overall. Only an operator can set
//! the replicated clock back, so one wrong clock would stop all expiry until real time caught up.
//! Without that agreement the replicated clock stops and writes continue. In a cluster with one
//! data node, that node needs no agreement.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{WriteOption, WriteResponse};
use tokio::time::Instant;
use twinkeep_core::clock::{SKEW_MAX_MS, UnixMs, now_ms};
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_state::command::{Batch, Command, Proposal};

use super::Shared;
use crate::observe::observe;
use crate::signing::sign_batch;
use crate::transport::PeerInfo;
use crate::types::{SignedBytes, TypeConfig};

/// Why a batch has no outcome.
pub(super) type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Age of the replicated clock beyond which the leader advances it.
const STALE_MS: UnixMs = 1_000;
/// A zone counts as unreachable when no data node's clock was read for this long.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Why this node may not advance the replicated clock.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ClockUnconfirmed {
    #[error("this clock disagrees with every clock that was read in {0}")]
    Zone(ZoneName),
    #[error("no other data node is reachable to confirm this clock")]
    NoPeer,
}

impl super::Node {
    /// Returns the replicated clock, as far as this node has applied it.
    pub(crate) fn replicated_ms(&self) -> UnixMs {
        self.shared.replicated_ms()
    }
}

impl Shared {
    /// Proposes a signed batch on this node, preceded by a clock command if the replicated clock is
    /// stale.
    ///
    /// Both go to Raft in one message, so it accepts both or none. A batch appended without its
    /// clock command would get the previous time, however old. Concurrent batches may each bring a
    /// clock command; the clock never goes back.
    pub(super) async fn write(
        &self,
        batch: Bytes,
    ) -> Result<WriteResponse<TypeConfig>, WriteError> {
        let entries = self.due_time().into_iter().chain([SignedBytes(batch)]);
        let results = self.raft.client_write_many(entries, WriteOption::default()).await?;
        let mut results: Vec<_> = results.try_collect().await?;
        results.pop().expect("each entry has a result").map_err(RaftError::APIError)
    }

    /// Returns the replicated clock, or zero if it cannot be read.
    pub(super) fn replicated_ms(&self) -> UnixMs {
        now_ms(&self.state.latest())
            .inspect_err(|error| tracing::error!(%error, "the replicated clock cannot be read"))
            .unwrap_or(0)
    }

    /// Returns a signed clock command if this node leads, is unsealed, and the replicated clock is
    /// stale.
    fn due_time(&self) -> Option<SignedBytes> {
        let (now, replicated) = (self.clock.unix_ms(), self.replicated_ms());
        if !is_stale(replicated, now) || self.led_term().is_none() {
            return None;
        }
        if let Err(reason) = self.check_agreement() {
            self.log_unconfirmed(&reason, now);
            return None;
        }
        let proposal = Proposal::new(None, Command::Clock { unix_ms: now });
        let batch = Batch { not_after_ms: now + Batch::TTL_MS, commands: vec![proposal] };
        let signed = sign_batch(self.me, &*self.signer, &batch)?;
        Some(SignedBytes(signed.to_bytes().into()))
    }

    fn log_unconfirmed(&self, reason: &ClockUnconfirmed, now: UnixMs) {
        let Some(leader) = self.leading() else { return };
        let logged_ms = leader.skew_logged_ms.load(Ordering::Relaxed);
        match reason {
            // A new leader reads its peers' clocks within a moment. The transport warns about peers
            // that stay silent.
            ClockUnconfirmed::NoPeer => {
                tracing::debug!(%reason, "the replicated clock is not advanced")
            }
            // Once a second, and not for each batch.
            ClockUnconfirmed::Zone(_) if now.abs_diff(logged_ms) > STALE_MS => {
                leader.skew_logged_ms.store(now, Ordering::Relaxed);
                tracing::error!(%reason, "the replicated clock is not advanced");
            }
            ClockUnconfirmed::Zone(_) => {}
        }
    }

    /// Compares this clock with those of the other data nodes.
    fn check_agreement(&self) -> Result<(), ClockUnconfirmed> {
        let records = self.roster.records();
        // A leader that has not yet applied the other nodes' records must not assume that it is
        // alone.
        if self.is_behind(&records) {
            return Err(ClockUnconfirmed::NoPeer);
        }
        let others = records.values().filter(|record| {
            record.role == NodeRole::Data
                && record.standing != Standing::Removed
                && record.id != self.me.node
        });
        agreement(others, &self.links.peer_infos(), Instant::now())
    }

    /// Returns whether the newest membership in the log, which takes effect at once, names nodes
    /// that have no record here yet. After a crash the state can be behind the log.
    fn is_behind(&self, records: &BTreeMap<u64, NodeRecord>) -> bool {
        observe(&self.raft, |metrics| {
            let mut members = metrics.membership_config.membership().nodes();
            members.any(|(node, _)| !records.contains_key(node))
        })
    }
}

/// Returns whether the replicated clock must be advanced. Zero means that the cluster is not
/// initialized.
fn is_stale(replicated: UnixMs, now: UnixMs) -> bool {
    replicated != 0 && now.saturating_sub(replicated) > STALE_MS
}

/// Checks this clock against the readings from the other data nodes.
fn agreement<'a>(
    others: impl Iterator<Item = &'a NodeRecord>,
    peer_infos: &BTreeMap<u64, PeerInfo>,
    now: Instant,
) -> Result<(), ClockUnconfirmed> {
    let mut zones: BTreeMap<&ZoneName, bool> = BTreeMap::new();
    let mut is_alone = true;
    for node in others {
        is_alone = false;
        let Some(reading) = peer_infos.get(&node.id.get()) else { continue };
        if now.saturating_duration_since(reading.at) <= SILENCE_MAX {
            let agrees = reading.clock_ahead_ms.unsigned_abs() <= SKEW_MAX_MS;
            *zones.entry(&node.placement.zone).or_default() |= agrees;
        }
    }
    if zones.is_empty() && !is_alone {
        return Err(ClockUnconfirmed::NoPeer);
    }
    match zones.into_iter().find(|(_, agrees)| !agrees) {
        Some((zone, _)) => Err(ClockUnconfirmed::Zone(zone.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
