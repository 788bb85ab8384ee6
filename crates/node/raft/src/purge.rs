//! Bounds the log, and keeps the entries that a node needs to catch up (ADR 124).

use openraft::Instant as _;
use twinkeep_core::health::Disk;

use crate::node::Shared;
use crate::observe::observe;
use crate::timing::SILENCE_MAX;
use crate::types::LogId;

/// What this leader keeps for a node.
#[derive(Clone, Copy)]
pub(crate) struct Hold {
    pub(crate) node: u64,
    /// The last entry that may be purged.
    pub(crate) index: u64,
}

/// Returns a hold for each node that responds, and can continue from this leader's log now or after
/// its snapshot. After a snapshot, a node may also be silent for a while.
pub(crate) fn holds(shared: &Shared) -> Vec<Hold> {
    let (heard, matches, snapshot) = observe(&shared.raft, |metrics| {
        (metrics.heartbeat.clone(), metrics.replication.clone(), metrics.snapshot)
    });
    let (transfers, infos) = (shared.links.transfers(), shared.links.peer_infos());
    let purged = shared.disk.purged().map(|(index, _)| index);
    let hold = |(node, matched): (u64, Option<LogId>)| {
        let sent = transfers.get(&node).map(|transfer| transfer.index);
        if matched >= snapshot {
            shared.links.forget_transfer(node);
        }
        let silence_max = if sent.is_some() { shared.config.snapshot_timeout } else { SILENCE_MAX };
        let responds = (*heard.as_ref()?.get(&node)?)?.elapsed() < silence_max;
        let hangs = infos.get(&node).is_some_and(|info| info.health.disk == Disk::Hung);
        let index = matched.map(|id| id.index).max(sent).filter(|index| Some(*index) >= purged)?;
        (responds && !hangs).then_some(Hold { node, index })
    };
    matches.into_iter().flatten().filter_map(hold).collect()
}

/// Purges what the newest snapshot covers, except for the last entries and those on hold.
pub(crate) async fn step(shared: &Shared) {
    let (log, config, holds) = (&shared.disk, &shared.config, holds(shared));
    let Some(covered) = observe(&shared.raft, |metrics| metrics.snapshot) else { return };
    let by_size = log.last_beyond(log.bytes_after(Some(covered.index)) + config.log_bytes_max / 8);
    let Some(target) = covered.index.checked_sub(config.log_kept).max(by_size) else { return };
    let target = target.min(covered.index);
    if log.bytes_after(None) > config.log_bytes_max {
        force(shared, target).await;
    } else if holds.iter().all(|hold| hold.index >= target) {
        request(shared, target).await;
    }
}

/// Purges up to an index, even if a node is being sent those entries. It then needs a snapshot.
pub(crate) async fn force(shared: &Shared, index: u64) {
    if request(shared, index).await {
        // openraft waits for as long as a slow follower stays behind.
        shared.links.stop_sending(index);
    }
}

/// Returns whether there is anything to purge.
async fn request(shared: &Shared, index: u64) -> bool {
    let is_due = shared.disk.purged().is_none_or(|(purged, _)| purged < index);
    // The call fails only once Raft has stopped.
    is_due && shared.raft.trigger().purge_log(index).await.is_ok()
}
