//! Raft metrics, as seen by this node. `peer` is a node id, `origin` is `built` or `fetched`, and
//! `outcome` is one of the names in [`Outcome`].
//!
//! Indexes and lags are sampled on each scrape. Values that only a leader knows are absent on other
//! nodes.

use std::time::Duration;

use metrics::{
    Counter, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};

use twinkeep_core::health::Disk;
use twinkeep_core::id::NodeId;
use twinkeep_core::replication::{Durability, Mode};

use crate::freshness::Freshness;
use crate::node::{Node, ProposeError, RaftRole};
use crate::proposal_queue::{CommandResult, ProposalQueue, QueueError};
use crate::zones::Stall;

/// Whether this node leads a majority.
pub const IS_LEADER: &str = "twinkeep_raft_is_leader";
/// Whether this node leads a majority or has recently heard from its leader.
pub const HAS_LEADER: &str = "twinkeep_raft_has_leader";
/// The term.
pub const TERM: &str = "twinkeep_raft_term";
/// The last entry in the node's log.
pub const LAST_LOG_INDEX: &str = "twinkeep_raft_last_log_index";
/// The last entry that the node knows to be committed.
pub const COMMITTED_INDEX: &str = "twinkeep_raft_committed_index";
/// The last entry that the node has applied.
pub const APPLIED_INDEX: &str = "twinkeep_raft_applied_index";
/// The last entry that the node's newest snapshot covers.
pub const SNAPSHOT_INDEX: &str = "twinkeep_raft_snapshot_index";
/// The last deletion whose key material is in none of the node's files.
pub const ERASED_INDEX: &str = "twinkeep_raft_erased_index";
/// Members of the group.
pub const MEMBERS: &str = "twinkeep_raft_member_nodes";
/// Entries that a peer is behind the leader's log.
pub const PEER_LAG_ENTRIES: &str = "twinkeep_raft_peer_lag_entries";
/// Time since a peer last responded to the leader.
pub const PEER_SILENT_SECONDS: &str = "twinkeep_raft_peer_silent_seconds";
/// Whether writes do not wait for a voter.
pub const PEER_IS_LEFT_OUT: &str = "twinkeep_raft_peer_is_left_out";
/// Whether a voter delays entries.
pub const PEER_IS_SLOW: &str = "twinkeep_raft_peer_is_slow";
/// Whether this node has trouble reaching a peer.
pub const LINK_IS_BROKEN: &str = "twinkeep_raft_link_is_broken";
/// Whether this node's log syncs hang or are too slow.
pub const DISK_IS_STALLED: &str = "twinkeep_raft_disk_is_stalled";
/// This node's id.
pub const NODE_INFO: &str = "twinkeep_raft_node_info";
/// Times that this node resigned as leader.
pub const RESIGNATIONS_TOTAL: &str = "twinkeep_raft_resignations_total";
/// Whether this node resigned and has not proven itself since.
pub const IS_ON_PROBATION: &str = "twinkeep_raft_is_on_probation";
/// Bytes that this node sent to a peer.
pub const SENT_BYTES_TOTAL: &str = "twinkeep_raft_sent_bytes_total";
/// Terms that started.
pub const ELECTIONS_TOTAL: &str = "twinkeep_raft_elections_total";
/// Changes of the leader.
pub const LEADER_CHANGES_TOTAL: &str = "twinkeep_raft_leader_changes_total";
/// Commands that wait for their batch.
pub const WAITING_PROPOSALS: &str = "twinkeep_raft_waiting_proposals";
/// Time of a command from the queue to its outcome.
pub const PROPOSAL_SECONDS: &str = "twinkeep_raft_proposal_seconds";
/// Writes that were acknowledged through this node.
pub const WRITES_TOTAL: &str = "twinkeep_raft_writes_total";
/// Whether the replication mode is `sync`.
pub const IS_IN_SYNC: &str = "twinkeep_raft_is_in_sync";
/// Age of the state after the freshness lease has expired.
pub const STATE_AGE_SECONDS: &str = "twinkeep_raft_state_age_seconds";
/// Time left of an operator's override for a lost quorum.
pub const KEEP_SERVING_SECONDS: &str = "twinkeep_raft_keep_serving_seconds";
/// Changes of the replication mode.
pub const MODE_CHANGES_TOTAL: &str = "twinkeep_raft_mode_changes_total";
/// Time that an applied change waits for the zones.
pub const ZONE_WAIT_SECONDS: &str = "twinkeep_raft_zone_wait_seconds";
/// Snapshots that this node built or fetched.
pub const SNAPSHOTS_TOTAL: &str = "twinkeep_raft_snapshots_total";
/// Size of the entries that the node keeps for the continuous backup.
pub const BACKUP_BACKLOG_BYTES: &str = "twinkeep_raft_backup_backlog_bytes";

/// Registers the help text of this crate's metrics.
pub fn describe() {
    describe_gauge!(
        BACKUP_BACKLOG_BYTES,
        "Size of the files in which a data node keeps log entries until the continuous backup has \
         shipped them; at most 256 MiB"
    );
    describe_gauge!(IS_LEADER, "1 on the leader while a majority of the voters responds to it");
    describe_gauge!(HAS_LEADER, "1 if the node leads a majority or has recently heard its leader");
    describe_gauge!(
        LINK_IS_BROKEN,
        "1 while the node's connections to a peer fail, are unstable or carry no large messages, \
         by `peer`"
    );
    describe_gauge!(
        DISK_IS_STALLED,
        "1 while the node's log syncs hang or take too long for an election"
    );
    describe_gauge!(NODE_INFO, "Always 1; `peer` is the id by which other nodes name the node");
    describe_gauge!(TERM, "The node's current Raft term");
    describe_gauge!(LAST_LOG_INDEX, "Index of the last entry in the node's log");
    describe_gauge!(COMMITTED_INDEX, "Index of the last entry that the node knows to be committed");
    describe_gauge!(APPLIED_INDEX, "Index of the last entry that the node has applied");
    describe_gauge!(SNAPSHOT_INDEX, "Index of the last entry in the node's newest snapshot");
    describe_gauge!(
        ERASED_INDEX,
        "Index of the last deletion of a key or secret that the node has removed from its files"
    );
    describe_gauge!(
        MEMBERS,
        "Nodes in the Raft membership that the node knows, including learners"
    );
    describe_gauge!(
        PEER_LAG_ENTRIES,
        "Entries by which a peer lags the leader's log, by `peer`; reported only by the leader"
    );
    describe_gauge!(
        PEER_SILENT_SECONDS,
        "Time since a peer last responded to the leader, by `peer`; reported only by the leader"
    );
    describe_gauge!(
        PEER_IS_LEFT_OUT,
        "1 while writes do not wait for a voter that is silent or too far behind, by `peer`; \
         always 0 except on the leader"
    );
    describe_gauge!(
        PEER_IS_SLOW,
        "1 while a voter's disk or link delays entries, by `peer`, which includes the leader \
         itself; always 0 except on the leader"
    );
    describe_counter!(
        RESIGNATIONS_TOTAL,
        "Times that the node resigned as leader, by `reason`: the step that stalled (`sync`, \
         `apply`, `commit`)"
    );
    describe_gauge!(
        IS_ON_PROBATION,
        "1 from the node's resignation until it has kept up for long enough to lead again"
    );
    describe_counter!(
        SENT_BYTES_TOTAL,
        "Bytes sent to a peer over connections that the node opened, including TLS, by `peer`"
    );
    describe_counter!(
        ELECTIONS_TOTAL,
        "Terms started since the node started, whether or not a leader was elected"
    );
    describe_counter!(LEADER_CHANGES_TOTAL, "Leader changes that the node has seen");
    describe_gauge!(WAITING_PROPOSALS, "Commands in the node's proposal queue");
    describe_histogram!(
        PROPOSAL_SECONDS,
        "Time from queuing a command to its outcome at the leader, by `outcome`"
    );
    describe_counter!(
        WRITES_TOTAL,
        "Commands that the node proposed and the leader acknowledged, by `durability` \
         (`every_zone`, `single_copy_outside`, `single_zone`)"
    );
    describe_gauge!(
        IS_IN_SYNC,
        "1 while the node's applied replication mode is `sync`: writes wait for every zone"
    );
    describe_gauge!(
        STATE_AGE_SECONDS,
        "Age of a data node's state after its freshness lease has expired; 0 while the lease is \
         valid"
    );
    describe_gauge!(
        KEEP_SERVING_SECONDS,
        "Time for which a data node still uses keys without a quorum, by an operator's override; 0 \
         without one"
    );
    describe_counter!(
        MODE_CHANGES_TOTAL,
        "Changes of the replication mode that the node proposed as leader, by `mode` (`sync`, \
         `degraded`, `recovering`)"
    );
    describe_histogram!(
        ZONE_WAIT_SECONDS,
        "Time from a batch's commit at the leader until it was durable enough to be acknowledged"
    );
    describe_counter!(
        SNAPSHOTS_TOTAL,
        "Snapshots that the node stored, by `origin` (`built`, `fetched`)"
    );
}

/// Samples the gauges of the node and its proposal queue.
pub fn sample(node: &Node, queue: &ProposalQueue) {
    let status = node.status();
    sample_health(node);
    flag(IS_ON_PROBATION, status.is_on_probation);
    let replication = node.replication().applied();
    flag(IS_IN_SYNC, replication.borrow().mode == Mode::Sync);
    set_gauge(TERM, status.term);
    set_gauge(MEMBERS, status.members.len() as u64);
    let indexes = [
        (LAST_LOG_INDEX, status.last_index),
        (COMMITTED_INDEX, status.committed_index),
        (APPLIED_INDEX, status.applied_index),
        (SNAPSHOT_INDEX, status.snapshot_index),
    ];
    for (name, index) in indexes {
        set_gauge(name, index.unwrap_or(0));
    }
    if status.role == RaftRole::Leader {
        let last = status.last_index.unwrap_or(0);
        for peer in status.members.iter().filter(|peer| peer.node != node.id()) {
            let id = peer.node.to_string();
            // A peer without a match index gets the snapshot and the entries after it.
            let held = peer.matched_index.or(status.snapshot_index).unwrap_or(0);
            let lag = last.saturating_sub(held);
            gauge!(PEER_LAG_ENTRIES, "peer" => id.clone()).set(float(lag));
            if let Some(silent) = peer.silent_for {
                gauge!(PEER_SILENT_SECONDS, "peer" => id).set(silent);
            }
        }
    }
    // Also on followers, so that a former leader does not keep reporting a fault.
    for voter in &status.members {
        let id = voter.node.to_string();
        gauge!(PEER_IS_SLOW, "peer" => id.clone()).set(u8::from(voter.is_slow));
        gauge!(PEER_IS_LEFT_OUT, "peer" => id).set(u8::from(voter.is_left_out));
    }
    set_gauge(WAITING_PROPOSALS, queue.waiting() as u64);
}

fn sample_health(node: &Node) {
    let view = node.health();
    flag(IS_LEADER, view.is_confirmed_leader);
    flag(HAS_LEADER, view.is_confirmed_leader || view.leader.is_some_and(|id| id != view.node));
    // A witness has no freshness lease.
    if node.is_data() {
        gauge!(STATE_AGE_SECONDS).set(match node.freshness() {
            Freshness::Fresh => Duration::ZERO,
            Freshness::Stale { age } => age.unwrap_or_else(|| node.uptime()),
        });
        gauge!(KEEP_SERVING_SECONDS).set(node.keep_serving_left());
    }
    gauge!(NODE_INFO, "peer" => view.node.to_string()).set(1);
    let own = &view.reports[&view.node];
    flag(DISK_IS_STALLED, own.disk != Disk::Working);
    // Includes removed nodes, whose gauges would otherwise keep their last value.
    for peer in node.roster().records().keys().filter(|peer| **peer != view.node) {
        gauge!(LINK_IS_BROKEN, "peer" => peer.to_string())
            .set(u8::from(own.links.contains_key(peer)));
    }
}

fn flag(name: &'static str, is_set: bool) {
    set_gauge(name, u64::from(is_set));
}

fn set_gauge(name: &'static str, value: u64) {
    gauge!(name).set(float(value));
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; an index beyond 2^52 rounds")]
fn float(value: u64) -> f64 {
    value as f64
}

/// Returns the counter of bytes sent to a peer, over all connections.
pub(crate) fn sent_bytes(peer: NodeId) -> Counter {
    counter!(SENT_BYTES_TOTAL, "peer" => peer.to_string())
}

/// Counts a resignation.
pub(crate) fn resigned(stall: Stall) {
    counter!(RESIGNATIONS_TOTAL, "reason" => stall.name()).increment(1);
}

/// Registers what only a leader records, so that every node exports it from zero.
pub(crate) fn register_leader_metrics() {
    drop(::metrics::histogram!(ZONE_WAIT_SECONDS));
    for stall in Stall::ALL {
        counter!(RESIGNATIONS_TOTAL, "reason" => stall.name()).increment(0);
    }
    for mode in ["sync", "degraded", "recovering"] {
        counter!(MODE_CHANGES_TOTAL, "mode" => mode).increment(0);
    }
}

/// Counts a change of the replication mode.
pub(crate) fn mode_changed(to: &Mode) {
    let mode = match to {
        Mode::Sync => "sync",
        Mode::Degraded { .. } => "degraded",
        Mode::Recovering { .. } => "recovering",
    };
    counter!(MODE_CHANGES_TOTAL, "mode" => mode).increment(1);
}

/// Where a snapshot came from.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Built,
    Fetched,
}

/// Counts a snapshot.
pub(crate) fn snapshot(origin: Origin) {
    let origin = match origin {
        Origin::Built => "built",
        Origin::Fetched => "fetched",
    };
    counter!(SNAPSHOTS_TOTAL, "origin" => origin).increment(1);
}

/// Reports the size of the backup backlog.
pub(crate) fn backlog(bytes: u64) {
    set_gauge(BACKUP_BACKLOG_BYTES, bytes);
}

/// Reports that deletions up to an index are in no file any more.
pub(crate) fn erased(index: u64) {
    set_gauge(ERASED_INDEX, index);
}

/// Counts terms and leader changes by polling. An election takes longer than the poll interval, and
/// a missed one still shows in the term.
#[derive(Default)]
pub(crate) struct Elections {
    seen: Option<(u64, Option<u64>)>,
}

impl Elections {
    /// Counts the changes since the last call.
    pub(crate) fn observe(&mut self, term: u64, leader: Option<u64>) {
        let Some((term_before, leader_before)) = self.seen else {
            // The first observation is not a change. It registers both counters.
            counter!(ELECTIONS_TOTAL).increment(0);
            counter!(LEADER_CHANGES_TOTAL).increment(0);
            self.seen = Some((term, leader));
            return;
        };
        counter!(ELECTIONS_TOTAL).increment(term.saturating_sub(term_before));
        if leader.is_some() && leader != leader_before {
            counter!(LEADER_CHANGES_TOTAL).increment(1);
        }
        // Keep the last leader while there is none: its return is not a change.
        self.seen = Some((term, leader.or(leader_before)));
    }
}

/// The `outcome` label of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Outcome {
    Decided,
    Sealed,
    TooLarge,
    Busy,
    NoLeader,
    Unknown,
    Refused,
}

impl Outcome {
    const ALL: [(Self, &'static str); 7] = [
        (Self::Decided, "decided"),
        (Self::Sealed, "sealed"),
        (Self::TooLarge, "too_large"),
        (Self::Busy, "busy"),
        (Self::NoLeader, "no_leader"),
        (Self::Unknown, "unknown"),
        (Self::Refused, "refused"),
    ];

    fn of<T>(result: &Result<T, QueueError>) -> Self {
        match result {
            Ok(_) => Self::Decided,
            Err(QueueError::Sealed) => Self::Sealed,
            Err(QueueError::TooLarge { .. }) => Self::TooLarge,
            Err(QueueError::Busy) => Self::Busy,
            Err(QueueError::Propose(ProposeError::NotLeader { .. } | ProposeError::NoLeader)) => {
                Self::NoLeader
            }
            Err(QueueError::Propose(ProposeError::Timeout)) => Self::Unknown,
            Err(QueueError::EpochChanged | QueueError::Propose(ProposeError::Refused(_))) => {
                Self::Refused
            }
        }
    }
}

/// Records the latency and durability of proposals. Clones share the metrics.
#[derive(Clone)]
pub(crate) struct ProposalMeter {
    seconds: [Histogram; Outcome::ALL.len()],
    writes: [(Durability, Counter); 3],
}

impl Default for ProposalMeter {
    fn default() -> Self {
        let labels = [
            (Durability::EveryZone, "every_zone"),
            (Durability::SingleCopyOutside, "single_copy_outside"),
            (Durability::SingleZone, "single_zone"),
        ];
        Self {
            seconds: Outcome::ALL.map(|(_, name)| histogram!(PROPOSAL_SECONDS, "outcome" => name)),
            writes: labels.map(|(of, name)| (of, counter!(WRITES_TOTAL, "durability" => name))),
        }
    }
}

impl ProposalMeter {
    pub(crate) fn ended(&self, result: &Result<CommandResult, QueueError>, elapsed: Duration) {
        self.seconds[Outcome::of(result) as usize].record(elapsed);
        let reached = result.as_ref().ok().and_then(|done| done.durability);
        if let Some((_, writes)) = self.writes.iter().find(|(of, _)| Some(*of) == reached) {
            writes.increment(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_listed_in_discriminant_order() {
        assert!(Outcome::ALL.iter().enumerate().all(|(place, (of, _))| *of as usize == place));
    }
}
