//! The leader's view of the zones: which of them respond, and what each holds on disk.
//!
//! [`durability`] computes what may be acknowledged under the current replication mode, and
//! [`mode`] when the mode must change. Both are functions of a [`View`] and independent of
//! openraft; `node::zone_gate` drives them. [`leadership`] decides which zone should lead, and when
//! leadership moves there. [`progress`] judges how well each voter keeps up, and [`probation`] when
//! one that did not may return.

mod durability;
mod leadership;
mod mode;
mod probation;
mod progress;
#[cfg(test)]
pub(crate) mod testing;
mod timeline;

use std::time::Duration;

use openraft::Instant as _;
use openraft::metrics::RaftMetrics;
use tokio::time::Instant;
use twinkeep_core::name::ZoneName;
use twinkeep_core::topology::NodeRole;

pub use durability::{DurabilityStatus, complete_zones, evaluate_durability};
pub(crate) use leadership::{
    Candidate, FailBack, Observation, ready, successor, unsealed_successor,
};
pub(crate) use mode::{Change, ModeMonitor};
pub(crate) use probation::Probation;
pub use progress::Progress;
pub(crate) use progress::{Assessment, LEADER_GRACE, ProgressMonitor, Sample, Stall, VoterSample};
pub(crate) use timeline::Timeline;

use crate::roster::Roster;
use crate::timing::{SILENCE_MAX, SYNC_LEASE};
use crate::types::TypeConfig;

/// How often a leader acts on the passage of time.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A gap between two polls that means this process was paused. The voters' silence then proves
/// nothing.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// A term in which this node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTerm {
    pub(crate) term: u64,
    pub(crate) since: Instant,
    /// How long this leader waits for a voter's first response.
    pub(crate) first_response_timeout: Duration,
}

/// What a leader knows of the voters.
#[derive(Clone, Debug)]
pub struct View {
    /// The leader's zone.
    pub own_zone: ZoneName,
    /// Every other voter.
    pub others: Vec<Voter>,
    /// The last entry that the leader has applied, and so has on disk itself.
    pub applied: Option<u64>,
    /// An applied entry of the leader's own term. It follows everything that earlier leaders have
    /// acknowledged.
    pub applied_in_term: Option<u64>,
    /// The last entry of its log.
    pub last_index: u64,
    /// How long it has led.
    pub led_for: Duration,
    /// How long it waits for a voter's first response.
    pub first_response_timeout: Duration,
    /// Whether a majority has responded before, but not recently.
    pub has_lost_quorum: bool,
    /// The zones that hold a sync lease from this leader.
    pub leased: Vec<ZoneName>,
}

/// A voter that is not the leader.
#[derive(Clone, Debug)]
pub struct Voter {
    /// Its zone.
    pub zone: ZoneName,
    /// Whether it is a data node, and so counts as a replica for its zone. A witness does not.
    pub is_data: bool,
    /// The last entry that it is known to have on disk.
    pub matched: Option<u64>,
    /// Time since it last responded; `None` before its first response to this leader.
    pub silent_for: Option<Duration>,
    /// How well it follows the commit.
    pub progress: Progress,
    /// How much longer writes wait for the entries that it lacks.
    pub wait_left: Duration,
}

impl Voter {
    /// Returns whether the leader waits for this voter: it responds and is not too far behind, or
    /// has not had time to respond yet.
    pub(crate) fn is_responsive(&self, view: &View) -> bool {
        match self.silent_for {
            _ if self.progress == Progress::LeftOut => false,
            Some(silence) => silence < SILENCE_MAX,
            None => view.led_for < view.first_response_timeout,
        }
    }
}

impl View {
    /// Builds a view from a leader's metrics; `None` if the leader has not yet applied its voters'
    /// records. The caller fills in `leased`.
    pub(crate) fn read(
        metrics: &RaftMetrics<TypeConfig>,
        roster: &Roster,
        applied: Option<u64>,
        led: &LeaderTerm,
        monitor: &ProgressMonitor,
    ) -> Option<Self> {
        let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
        // A longer time since the last poll is a pause of this process, which does not count.
        let (records, age) = (roster.records(), monitor.last_poll.elapsed().min(POLL_INTERVAL));
        let own_zone = records.get(&metrics.id)?.placement.zone.clone();
        let others = metrics.membership_config.voter_ids().filter(|node| *node != metrics.id);
        let others = others.map(|node| {
            let record = records.get(&node)?;
            let assessment = monitor.voters.get(&node).copied().unwrap_or_default();
            Some(Voter {
                zone: record.placement.zone.clone(),
                is_data: record.role == NodeRole::Data,
                matched: matched.get(&node).copied().flatten().map(|id| id.index),
                silent_for: heard.get(&node).copied().flatten().map(|at| at.elapsed()),
                progress: assessment.progress,
                wait_left: assessment.wait_left.map_or(SYNC_LEASE, |left| left.saturating_sub(age)),
            })
        });
        Some(Self {
            own_zone,
            others: others.collect::<Option<_>>()?,
            applied,
            applied_in_term: metrics
                .last_applied
                .and_then(|last| (last.leader_id == metrics.vote.leader_id).then_some(last.index)),
            last_index: metrics.last_log_index.unwrap_or(0),
            led_for: led.since.elapsed(),
            first_response_timeout: led.first_response_timeout,
            has_lost_quorum: has_quorum(metrics) == Some(false),
            leased: Vec::new(),
        })
    }

    /// Returns the voting data nodes of a zone, except the leader.
    fn data_in<'a>(&'a self, zone: &'a ZoneName) -> impl Iterator<Item = &'a Voter> {
        self.others.iter().filter(move |voter| voter.is_data && voter.zone == *zone)
    }

    /// Returns the zones that have voting data nodes, except the leader's.
    fn other_zones(&self) -> Vec<&ZoneName> {
        let data = self.others.iter().filter(|v| v.is_data && v.zone != self.own_zone);
        let mut zones: Vec<_> = data.map(|voter| &voter.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    /// Returns the last entry that some voter of a zone holds.
    fn held_in(&self, zone: &ZoneName) -> Option<u64> {
        let others = self.data_in(zone).filter_map(|voter| voter.matched).max();
        if *zone == self.own_zone { self.applied.max(others) } else { others }
    }

    /// Returns whether a zone keeps up with the commit. One without voting data nodes has nothing
    /// to keep up with.
    fn keeps_up(&self, zone: &ZoneName) -> bool {
        let mut voters = self.data_in(zone).peekable();
        *zone == self.own_zone
            || voters.peek().is_none()
            || voters.any(|v| v.progress == Progress::KeepingUp && v.is_responsive(self))
    }

    /// Returns whether the leader waits for a voter of the zone.
    pub fn is_heard(&self, zone: &ZoneName) -> bool {
        *zone == self.own_zone || self.data_in(zone).any(|voter| voter.is_responsive(self))
    }
}

/// Returns whether a majority has recently responded to a leader; `None` before it first has.
pub(crate) fn has_quorum(metrics: &RaftMetrics<TypeConfig>) -> Option<bool> {
    metrics.last_quorum_acked.map(|at| at.elapsed() < SILENCE_MAX)
}
