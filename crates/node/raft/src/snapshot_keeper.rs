//! Keeps a recent snapshot, so that the log can be purged.
//!
//! An unsealed data node builds a snapshot once every `snapshot_every` entries, or sooner if they
//! are large. A sealed node or the witness fetches one from a data node when its own is that old,
//! but not one that is ahead of its applied index. [`crate::purge`] then shortens the log.
//! Successive snapshots of one node share most files, so a node keeps fetching from the same peer
//! and gets only the changed files.
//!
//! All nodes apply the same entries at the same time, and a snapshot is a burst of writes that can
//! delay calls. So the schedules are staggered by node id: while one node is slow, the others are
//! not.
//!
//! The state is synced before openraft is notified. Commits to the state are not synced but a
//! fetched snapshot is, so a power cut could otherwise leave the state behind both the stored
//! snapshots, which would then be ignored, and the purged log.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;
use twinkeep_core::topology::NodeRole;

use crate::blocking::blocking;
use crate::epoch_purge::EpochPurge;
use crate::eraser::Eraser;
use crate::metrics::{self, Origin};
use crate::node::Shared;
use crate::purge;
use crate::snapshot::SnapshotData;
use crate::transport::{PeerInfo, fetch_snapshot};
use crate::types::{LogId, SnapshotMeta};

/// How often the keeper checks whether a snapshot is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A peer counts as available for this long after its last `Hello` response.
const AVAILABLE_FOR: Duration = Duration::from_secs(5);

/// A leader repeats an interrupted transfer at once, so one that rests this long is not needed.
const INBOX_IDLE_MAX: Duration = Duration::from_secs(20);

/// Where a node that cannot build a snapshot fetches one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// From the node that built the snapshot held here, if that node is available and unsealed.
    /// Otherwise as [`Self::Any`].
    Builder,
    /// From the data node with the newest snapshot.
    Any,
    /// From an unsealed data node, even if its snapshot ends at the same entry as the one held
    /// here. In an idle cluster, a scrubbed snapshot can.
    Repeated,
}

/// Runs until Raft stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut eraser = Eraser::new(shared.config.erasure_deadline);
    let mut epoch_purge = EpochPurge::default();
    let mut led_since = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        if is_due(&shared)
            && renew(&shared, regular_source(&shared)).await
            && shared.raft.trigger().snapshot().await.is_err()
        {
            return;
        }
        purge::step(&shared).await;
        eraser.step(&shared).await;
        epoch_purge.step(&shared).await;
        if shared.leader().is_none() {
            led_since = Instant::now();
        } else if led_since.elapsed() >= INBOX_IDLE_MAX {
            led_since = Instant::now();
            if let Err(error) = blocking(|| shared.snapshots.discard_unused_inboxes()) {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "an unfinished snapshot cannot be deleted");
            }
        }
    }
}

/// Builds or fetches a snapshot. Returns whether openraft can be notified of a new one.
pub(crate) async fn renew(shared: &Shared, source: Source) -> bool {
    let kept = match built(shared).await {
        Some(kept) => Some((kept, Origin::Built)),
        None => fetched(shared, source).await.map(|kept| (kept, Origin::Fetched)),
    };
    let Some((kept, origin)) = kept else { return false };
    metrics::snapshot(origin);
    tracing::info!(last = ?kept.last_log_id(), "a new snapshot was stored");
    if let Err(error) = blocking(|| shared.state.flush()) {
        let error = &error as &dyn std::error::Error;
        tracing::error!(
            error,
            "the state cannot be synced; the log is kept until the next snapshot"
        );
        return false;
    }
    true
}

fn newest_of(shared: &Shared) -> Option<SnapshotData> {
    shared.snapshots.newest().unwrap_or_else(|error| {
        tracing::error!(error = &error as &dyn std::error::Error, "no snapshot can be read");
        None
    })
}

/// Returns the last index in the newest snapshot.
pub(crate) fn newest(shared: &Shared) -> Option<u64> {
    newest_of(shared)?.last_log_id().map(|id| id.index)
}

fn is_due(shared: &Shared) -> bool {
    let every = shared.config.snapshot_every;
    let applied = shared.applied_index().map_or(0, |index| index + 1);
    let covered = newest(shared).map_or(0, |index| index + 1);
    if is_lost(shared) || intervals_in_bytes(shared) > 0 {
        return true;
    }
    if can_build(shared) {
        // A snapshot of fewer entries than the log keeps anyway would let nothing be purged.
        let covered = covered.max(shared.config.log_kept);
        return is_scheduled(shared.me.node.get(), every, covered, applied);
    }
    // A node that fetches uses the snapshot's age instead of a schedule. It must not fetch each
    // snapshot that its peers build.
    applied.saturating_sub(covered) >= every
}

/// Tells whether a snapshot is gone, and has no replacement yet.
fn is_lost(shared: &Shared) -> bool {
    newest(shared) < shared.snapshots.lost_index()
}

/// Returns how many times the applied entries since the newest snapshot have the size of one
/// interval.
fn intervals_in_bytes(shared: &Shared) -> u64 {
    let uncovered = shared.disk.bytes_after(newest(shared));
    let applied = uncovered.saturating_sub(shared.disk.bytes_after(shared.applied_index()));
    applied / (shared.config.log_bytes_max / 4).max(1)
}

/// Stops waiting for the usual peer once it has missed a whole interval.
fn regular_source(shared: &Shared) -> Source {
    let age = shared.applied_index().unwrap_or(0).saturating_sub(newest(shared).unwrap_or(0));
    let is_recent = age / 2 < shared.config.snapshot_every && intervals_in_bytes(shared) < 2;
    if is_recent && !is_lost(shared) { Source::Builder } else { Source::Any }
}

pub(crate) fn can_build(shared: &Shared) -> bool {
    shared.role != NodeRole::Witness && !shared.signer.is_sealed()
}

/// Returns whether one of a node's scheduled snapshots falls between `covered` and `applied`, the
/// numbers of entries in the last snapshot and in the state.
///
/// A node's snapshots are `every` entries apart. The offsets of different nodes are multiples of
/// the golden ratio, which spreads consecutive node ids evenly for any number of nodes.
fn is_scheduled(node: u64, every: u64, covered: u64, applied: u64) -> bool {
    let part = node.wrapping_mul(0x9e37_79b9) & 0xffff_ffff;
    let ahead = (part * every.min(u32::MAX.into())) >> 32;
    (applied + ahead) / every > (covered + ahead) / every
}

/// Builds a snapshot; `None` when this node cannot sign one.
async fn built(shared: &Shared) -> Option<SnapshotData> {
    if !can_build(shared) {
        return None;
    }
    let snapshots = Arc::clone(&shared.snapshots);
    match tokio::task::spawn_blocking(move || snapshots.build()).await {
        Ok(Ok(built)) => built,
        Err(panicked) => {
            tracing::error!(error = &panicked as &dyn std::error::Error, "no snapshot was built");
            None
        }
        Ok(Err(error)) => {
            tracing::error!(error = &error as &dyn std::error::Error, "no snapshot was built");
            None
        }
    }
}

/// Fetches a snapshot that is newer than the one kept and not beyond what is applied here.
async fn fetched(shared: &Shared, source: Source) -> Option<SnapshotData> {
    let held = newest_of(shared).and_then(|newest| newest.stored().cloned());
    let kept = held.as_ref().map(|held| held.manifest().index());
    let applied = shared.applied_index();
    let fits = |id: LogId| {
        let index = Some(id.index);
        (index > kept || (index == kept && source == Source::Repeated)) && index <= applied
    };
    let mut peers = shared.links.peer_infos();
    peers.retain(|node, _| shared.roster.is_data(*node));
    let can_sign = |peer: &PeerInfo| !peer.is_sealed && peer.at.elapsed() < AVAILABLE_FOR;
    let builder = held.as_ref().map(|held| held.manifest().node().get());
    let builder = builder.filter(|node| peers.get(node).is_some_and(can_sign));
    peers.retain(|node, peer| match source {
        Source::Builder => builder.is_none_or(|builder| builder == *node),
        Source::Any => true,
        Source::Repeated => can_sign(peer),
    });
    let offers = peers.iter().filter_map(|(node, peer)| Some((peer.snapshot?, *node)));
    let (_, node) = offers.filter(|(id, _)| fits(*id)).max()?;
    let peer = shared.links.peer(node, None);
    // The peer may have built a newer snapshot since its last `Hello` response.
    let check = |meta: &SnapshotMeta| match meta.last_log_id {
        Some(last) if fits(last) => Ok(()),
        _ => Err(Status::failed_precondition("the snapshot is beyond what is applied here")),
    };
    let limit = shared.config.snapshot_timeout;
    match fetch_snapshot(&peer, &shared.snapshots, limit, check).await {
        Ok(data) => Some(data),
        Err(status) => {
            tracing::warn!(peer = node, %status, "no snapshot was fetched");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_are_staggered_by_node_and_one_interval_apart() {
        const EVERY: u64 = 20_000;
        let mut all = Vec::new();
        for node in 1..=5 {
            let (mut covered, mut built) = (0, Vec::new());
            for applied in 0..10 * EVERY {
                if is_scheduled(node, EVERY, covered, applied) {
                    covered = applied;
                    built.push(applied);
                }
            }
            assert!(built[0] <= EVERY && built.windows(2).all(|two| two[1] - two[0] == EVERY));
            all.extend(built);
        }
        all.sort_unstable();
        assert!(all.windows(2).all(|two| two[1] - two[0] > EVERY / 12), "{all:?}");
    }
}
