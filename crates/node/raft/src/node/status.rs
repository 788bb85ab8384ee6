//! The status of the Raft group, as this node sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ServerState;
use openraft::metrics::RaftMetrics;
use twinkeep_core::machine::Machine;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::timing::TimingProfile;

use super::Shared;
use crate::observe::observe;
use crate::timing::SILENCE_MAX;
use crate::transport::PeerInfo;
use crate::types::TypeConfig;
use crate::zones::{Assessment, Progress};

/// This node's current Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// The leader.
    Leader,
    /// A voting follower.
    Follower,
    /// A candidate in an election.
    Candidate,
    /// A non-voting follower.
    Learner,
    /// Raft has stopped.
    Stopped,
}

/// The status of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's id.
    pub node: u64,
    /// Whether it votes.
    pub is_voter: bool,
    /// Its match index; known only on the leader.
    pub matched_index: Option<u64>,
    /// Time since it last responded to the leader; known only on the leader.
    pub silent_for: Option<Duration>,
    /// Whether its disk or link has delayed entries for a while; known only on the leader, and only
    /// for voters.
    pub is_slow: bool,
    /// Whether writes do not wait for this voter, because it fell behind or silent; known only on
    /// the leader.
    pub is_left_out: bool,
    /// The progress of the snapshot that this leader is sending it.
    pub snapshot_percent: Option<u32>,
    /// The applied index that it last reported.
    pub applied_index: Option<u64>,
    /// How far its wall clock is ahead of this node's, in milliseconds, as last read.
    pub clock_ahead_ms: Option<i64>,
    /// Version of its software, as last read.
    pub version: Option<String>,
    /// The rest of its last `Hello` response; `None` for this node, and before the first response.
    pub peer_status: Option<PeerStatus>,
}

impl Member {
    /// Whether it delays entries, or responds while writes do not wait for it.
    #[must_use]
    pub fn lags(&self) -> bool {
        let responds = self.silent_for.is_some_and(|silence| silence <= SILENCE_MAX);
        self.is_slow || (responds && self.is_left_out)
    }
}

/// What a peer reported in its last `Hello` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The age of the response.
    pub ago: Duration,
    /// The shortest round-trip time of the latest calls; zero until there are enough.
    pub round_trip: Duration,
    /// Whether the peer was sealed.
    pub is_sealed: bool,
    /// The newest cluster version that its software understands.
    pub cluster_version_max: ClusterVersion,
    /// The timing profile that it started with.
    pub timing_profile: TimingProfile,
    /// Its disk and certificate status, if it reports one
    /// ([`Node::set_machine`](super::Node::set_machine)).
    pub machine: Option<Machine>,
}

/// The status of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node's role.
    pub role: RaftRole,
    /// Whether this node resigned as leader and has not proven itself since.
    pub is_on_probation: bool,
    /// The term.
    pub term: u64,
    /// The leader that this node follows; `None` when it has heard of none for an election timeout.
    pub leader: Option<u64>,
    /// The last entry in this node's log.
    pub last_index: Option<u64>,
    /// The last entry that this node knows to be committed.
    pub committed_index: Option<u64>,
    /// The last entry that this node has applied.
    pub applied_index: Option<u64>,
    /// The last entry that this node's newest snapshot covers.
    pub snapshot_index: Option<u64>,
    /// The member whose catch-up delays an erasure on this node.
    pub erasure_waits_for: Option<u64>,
    /// Whether the membership has two voter sets: a change is in progress.
    pub is_joint: bool,
    /// All members, by node id.
    pub members: Vec<Member>,
}

impl Shared {
    pub(super) fn status(&self) -> Status {
        let peer_infos = self.links.peer_infos();
        let leader = self.leader();
        let led = self.led_term();
        let assessments = self.assessments();
        let own = Own { led, leader, is_on_probation: self.links.resignation.is_on_probation() };
        let mut status =
            observe(&self.raft, |metrics| build_status(metrics, &peer_infos, &assessments, own));
        for member in &mut status.members {
            member.snapshot_percent = self.links.sending(member.node).map(|call| call.percent());
        }
        Status { erasure_waits_for: *self.erasure_waits_for.lock(), ..status }
    }
}

/// What this node knows of its own role, beyond openraft's metrics.
#[derive(Clone, Copy)]
struct Own {
    led: Option<u64>,
    leader: Option<u64>,
    is_on_probation: bool,
}

fn build_status(
    metrics: &RaftMetrics<TypeConfig>,
    peer_infos: &BTreeMap<u64, PeerInfo>,
    assessments: &BTreeMap<u64, Assessment>,
    Own { led, leader, is_on_probation }: Own,
) -> Status {
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |node: &u64| Member {
        node: *node,
        is_voter: voters.contains(node),
        matched_index: metrics
            .replication
            .as_ref()
            .and_then(|matched| matched.get(node).copied().flatten())
            .map(|id| id.index),
        silent_for: metrics
            .heartbeat
            .as_ref()
            .and_then(|heard| heard.get(node).copied().flatten())
            .map(|at| openraft::Instant::elapsed(&*at)),
        is_slow: assessments.get(node).is_some_and(Assessment::is_slow),
        is_left_out: assessments.get(node).is_some_and(|of| of.progress == Progress::LeftOut),
        snapshot_percent: None,
        applied_index: peer_infos.get(node).and_then(|reading| reading.applied_index),
        clock_ahead_ms: peer_infos.get(node).map(|reading| reading.clock_ahead_ms),
        version: peer_infos.get(node).map(|reading| reading.version.clone()),
        peer_status: peer_infos.get(node).map(|reading| PeerStatus {
            ago: reading.at.elapsed(),
            round_trip: reading.round_trip,
            is_sealed: reading.is_sealed,
            cluster_version_max: reading.cluster_version_max,
            timing_profile: reading.timing_profile,
            machine: reading.machine,
        }),
    };
    Status {
        role: match role(metrics.state) {
            RaftRole::Leader if led != Some(metrics.current_term) => RaftRole::Follower,
            role => role,
        },
        is_on_probation,
        term: metrics.current_term,
        leader,
        last_index: metrics.last_log_index,
        committed_index: metrics.local_committed.map(|id| id.index),
        applied_index: metrics.last_applied.map(|id| id.index),
        snapshot_index: metrics.snapshot.map(|id| id.index),
        erasure_waits_for: None,
        is_joint: membership.get_joint_config().len() > 1,
        members: membership.nodes().map(|(node, _)| member(node)).collect(),
    }
}

fn role(state: ServerState) -> RaftRole {
    match state {
        ServerState::Leader => RaftRole::Leader,
        ServerState::Follower => RaftRole::Follower,
        ServerState::Candidate => RaftRole::Candidate,
        ServerState::Learner => RaftRole::Learner,
        ServerState::Shutdown => RaftRole::Stopped,
    }
}
