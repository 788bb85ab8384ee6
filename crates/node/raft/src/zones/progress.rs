//! Judges the voters, and the leader itself, by how long they have lacked an entry (ADR 107).
//!
//! Ages use a clock that stops while this process is paused, and while no majority responds. They
//! count from when other nodes had the entry, and every limit grows with the time that a commit
//! takes. Nobody is therefore blamed when all disks are slow or stall together.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::PAUSE_MIN;
use super::timeline::Timeline;
use crate::config::Config;
use crate::timing::{SILENCE_MAX, Timing};

/// A node keeps up while it is less than this far behind the commit.
const BEHIND_MAX: Duration = Duration::from_secs(1);
/// How long a node that was further behind must keep up to count as keeping up. Otherwise a slow
/// disk would seem fine whenever writes pause.
const LAG_MEMORY: Duration = Duration::from_secs(3);
/// How long one late entry extends the wait for a voter that does not report a slow disk.
const LATENESS_MEMORY: Duration = Duration::from_secs(10);
/// Outstanding bytes that extend the limit by one second.
const BYTES_PER_SECOND: u32 = 1 << 20;
/// More outstanding bytes extend it no further.
const OUTSTANDING_BYTES_MAX: u64 = 4 << 20;
/// How much longer than the limit an entry may stay uncommitted.
const COMMIT_GRACE: Duration = Duration::from_secs(3);
/// How much longer again, while the quorum needs a voter that is catching up. A witness could
/// pretend to do so forever.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// The most that slow commits add to a limit: two syncs of the slowest supported disk.
const PACE_MAX: Duration = Duration::from_secs(4);
/// How much longer than a voter the leader's own disk may stall: replacing it costs an election.
pub(crate) const LEADER_GRACE: Duration = Duration::from_millis(150);
/// How much later than usual a commit must be before the links are suspected.
const SUSPECT_LINKS_AFTER: Duration = Duration::from_millis(100);
/// Entries that take longer than this, plus a round trip, to reach a disk are late.
const LATE_AFTER: Duration = Duration::from_millis(250);
/// A node is reported as slow once it was late for this long. Time in which it is not late counts
/// against that at a quarter of the rate.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// How well a voter follows the commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    /// It has an entry of this leader, and was recently never a second behind.
    KeepingUp,
    /// Writes wait for it, but it has not shown that it keeps up.
    #[default]
    Lagging,
    /// It fell too far behind or went silent, and has not kept up since. Writes do not wait for it.
    LeftOut,
}

/// Why a leader resigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// Its disk lacks an entry that the other voters have committed.
    Sync,
    /// It applies nothing, while another data node does.
    Apply,
    /// A majority responds to it, but its entries do not commit.
    Commit,
}

impl Stall {
    pub(crate) const ALL: [Self; 3] = [Self::Sync, Self::Apply, Self::Commit];

    /// Returns the name in logs and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sync => "sync",
            Self::Apply => "apply",
            Self::Commit => "commit",
        }
    }
}

/// What the leader observes at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    /// Whether a majority has recently responded.
    pub(crate) has_quorum: bool,
    /// How much later than usual other processes may be, because this one is starved.
    pub(crate) slack: Duration,
    pub(crate) appended: Option<u64>,
    /// A running total of the appended entries' sizes.
    pub(crate) appended_bytes: u64,
    pub(crate) committed: Option<u64>,
    /// Whether `committed` is an entry of this leader.
    pub(crate) has_committed_own: bool,
    pub(crate) synced: Option<u64>,
    pub(crate) applied: Option<u64>,
    /// The highest index that another data node reports as applied.
    pub(crate) applied_elsewhere: Option<u64>,
    pub(crate) voters: BTreeMap<u64, VoterSample>,
}

/// What the leader observes of another voter.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct VoterSample {
    pub(crate) matched: Option<u64>,
    /// Time since the last Raft message that it acknowledged was sent; `None` before the first.
    pub(crate) silent_for: Option<Duration>,
    /// Whether it is receiving or installing a snapshot.
    pub(crate) gets_snapshot: bool,
    /// Whether it reports that its syncs are steadily slow.
    pub(crate) has_slow_disk: bool,
}

/// The leader's judgment of a voter, or of its own disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Assessment {
    pub(crate) progress: Progress,
    /// How much longer writes wait for the entries that it lacks; `None` before the first poll.
    pub(crate) wait_left: Option<Duration>,
    /// Its match index at the previous poll.
    matched: Option<u64>,
    /// How long after their commit it stored the latest entries.
    lag: Duration,
    /// When an entry last took that long.
    lagged_most_at: Duration,
    /// Since when it responds. Older entries were not late through its own fault.
    responds_since: Duration,
    /// When it was last [`BEHIND_MAX`] behind while it responded.
    lagged_at: Option<Duration>,
    late_for: Duration,
    /// The last committed entry that it held at the previous poll.
    held: Option<u64>,
    /// When it last received older entries or a snapshot, while nothing committed.
    caught_up_at: Option<Duration>,
}

impl Assessment {
    /// Returns whether the node's disk or link has delayed entries for a while.
    pub(crate) fn is_slow(&self) -> bool {
        self.late_for >= SLOW_AFTER
    }

    fn note_lateness(&mut self, is_late: bool, gap: Duration) {
        self.late_for = match is_late {
            true => (self.late_for + gap).min(2 * SLOW_AFTER),
            false => self.late_for.saturating_sub(gap / 4),
        };
    }
}

/// Tracks progress for the duration of one leadership.
#[derive(Debug)]
pub(crate) struct ProgressMonitor {
    timing: Timing,
    stall_timeout: Duration,
    pub(super) last_poll: Instant,
    /// The clock of all ages.
    clock: Duration,
    appends: Timeline,
    /// The last entry that any voter has on its disk.
    syncs: Timeline,
    commits: Timeline,
    /// The commit index at the last poll.
    committed: Option<u64>,
    /// How long the slowest of the recent commits took.
    pub(crate) pace: Duration,
    /// The first commit index that included an entry of this leader.
    first_commit: Option<u64>,
    /// The applied index, and since when it has not advanced although it could.
    applying: (Option<u64>, Duration),
    /// For how long the commit has been overdue.
    overdue_for: Duration,
    /// Whether an entry has been uncommitted for longer than a voter may lack one.
    pub(crate) is_commit_late: bool,
    /// Whether a commit is late for a reason that may be a link that drops large packets.
    pub(crate) suspects_links: bool,
    suspected_since: Option<Instant>,
    pub(crate) own: Assessment,
    pub(crate) voters: BTreeMap<u64, Assessment>,
}

impl ProgressMonitor {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        let (clock, appends, syncs, commits, pace, first_commit, applying, overdue_for, own) =
            Default::default();
        Self {
            timing: config.timing,
            stall_timeout: config.stall_timeout.max(2 * config.timing.profile.round_trip_max()),
            last_poll: now,
            clock,
            appends,
            syncs,
            commits,
            committed: None,
            pace,
            first_commit,
            applying,
            overdue_for,
            is_commit_late: false,
            suspects_links: false,
            suspected_since: None,
            own,
            voters: BTreeMap::new(),
        }
    }

    /// Updates the assessments, and returns why this leader cannot make progress, if that is so.
    pub(crate) fn poll(&mut self, sample: &Sample, now: Instant) -> Option<Stall> {
        let gap = now - std::mem::replace(&mut self.last_poll, now);
        let gap = if sample.has_quorum { gap.min(PAUSE_MIN) } else { Duration::ZERO };
        self.clock += gap;
        self.appends.record(sample.appended, sample.appended_bytes, self.clock);
        let synced =
            sample.voters.values().map(|voter| voter.matched).fold(sample.synced, Ord::max);
        self.syncs.record(synced, 0, self.clock);
        if sample.committed > self.committed {
            let took = self.appends.age_after(self.committed, self.clock);
            let earlier = self.pace.saturating_sub(self.commits.unchanged_for(self.clock) / 4);
            (self.committed, self.pace) = (sample.committed, took.max(earlier).min(PACE_MAX));
        }
        self.commits.record(sample.committed, 0, self.clock);
        if sample.has_committed_own {
            self.first_commit = self.first_commit.or(sample.committed);
        }
        self.voters.retain(|node, _| sample.voters.contains_key(node));
        for (node, voter) in &sample.voters {
            let mut assessment = self.voters.get(node).copied().unwrap_or_default();
            self.assess(&mut assessment, voter, gap);
            self.bound_wait(&mut assessment, voter, sample.slack);
            self.voters.insert(*node, assessment);
        }
        let is_late = self.appends.age_after(sample.synced, self.clock) >= self.late_after();
        self.own.note_lateness(is_late, gap);
        self.stall(sample, gap)
    }

    fn assess(&self, of: &mut Assessment, voter: &VoterSample, gap: Duration) {
        let is_silent = voter.silent_for >= Some(SILENCE_MAX);
        if is_silent || voter.silent_for.is_none() {
            of.responds_since = self.clock;
        }
        let responds_for = self.clock - of.responds_since;
        let waited = self.appends.age_after(voter.matched, self.clock);
        of.note_lateness(waited.min(responds_for) >= self.late_after(), gap);
        let behind = self.commits.age_after(voter.matched, self.clock);
        let behind_max = BEHIND_MAX + self.pace;
        if behind.min(responds_for) >= behind_max {
            of.lagged_at = Some(self.clock);
        }
        let keeps_up = behind < behind_max
            && self.first_commit.is_some_and(|first| voter.matched >= Some(first))
            && of.lagged_at.is_none_or(|at| self.clock - at >= LAG_MEMORY);
        of.progress = match of.progress {
            _ if is_silent || behind >= self.limit(voter.matched) => Progress::LeftOut,
            _ if keeps_up => Progress::KeepingUp,
            Progress::LeftOut if self.first_commit.is_some() => Progress::LeftOut,
            _ => Progress::Lagging,
        };
    }

    /// Gives a surprise the stall timeout, and a voter that is steadily slow the time that it
    /// needs.
    fn bound_wait(&self, of: &mut Assessment, voter: &VoterSample, slack: Duration) {
        let matched = voter.matched;
        let before = std::mem::replace(&mut of.matched, matched);
        if before.is_some() && matched > before {
            let took = self.commits.age_after(before, self.clock);
            let was_an_outage = took >= self.limit(before);
            of.lag = if was_an_outage { Duration::ZERO } else { took.max(of.lag * 3 / 4) };
            if took >= of.lag {
                of.lagged_most_at = self.clock;
            }
        }
        if !voter.has_slow_disk && self.clock - of.lagged_most_at >= LATENESS_MEMORY {
            of.lag = Duration::ZERO;
        }
        let usual = 3 * self.pace.max(of.lag);
        of.wait_left = Some(self.time_left(matched, self.stall_timeout.max(usual) + slack));
    }

    /// Returns for how much longer a node may lack the committed entries after `held`, if a small
    /// entry may take `patience`.
    fn time_left(&self, held: Option<u64>, patience: Duration) -> Duration {
        let patience = self.limit(held).min(patience.max(self.transfer_time(held)));
        patience.saturating_sub(self.commits.age_after(held, self.clock))
    }

    fn stall(&mut self, sample: &Sample, gap: Duration) -> Option<Stall> {
        let (is_apply_stuck, is_commit_stuck) =
            (self.is_apply_stuck(sample), self.is_commit_stuck(sample, gap));
        let patience = (self.stall_timeout + LEADER_GRACE).max(4 * self.pace) + sample.slack;
        if self.time_left(sample.synced, patience).is_zero() {
            Some(Stall::Sync)
        } else if is_apply_stuck {
            Some(Stall::Apply)
        } else {
            is_commit_stuck.then_some(Stall::Commit)
        }
    }

    fn is_apply_stuck(&mut self, sample: &Sample) -> bool {
        let has_work = sample.applied < sample.committed.min(sample.synced);
        if !has_work || sample.applied != self.applying.0 {
            self.applying = (sample.applied, self.clock);
        }
        // An entry that is slow to apply on every node would not be faster under another leader.
        sample.applied_elsewhere > sample.applied
            && self.clock - self.applying.1 >= self.limit(sample.applied)
    }

    fn is_commit_stuck(&mut self, sample: &Sample, gap: Duration) -> bool {
        let waited = self.appends.age_after(sample.committed, self.clock);
        let unchanged_for = self.commits.unchanged_for(self.clock);
        self.is_commit_late = waited >= self.limit(sample.committed);
        self.suspect_links(waited);
        let limit = self.limit(sample.committed) + COMMIT_GRACE;
        // Counts the voters that hold the pending entry, or will once they have caught up. A new
        // leader would have to start that over.
        let mut hopeful = usize::from(sample.synced > sample.committed);
        for (voter, of) in sample.voters.values().zip(self.voters.values_mut()) {
            let held = voter.matched.min(sample.committed);
            let has_advanced = held > std::mem::replace(&mut of.held, held);
            if (has_advanced || voter.gets_snapshot)
                && unchanged_for > gap
                && unchanged_for >= waited
            {
                of.caught_up_at = Some(self.clock);
            }
            let catches_up = of.caught_up_at.is_some_and(|at| self.clock - at < limit);
            hopeful += usize::from(voter.matched > sample.committed || catches_up);
        }
        if self.syncs.age_after(sample.committed, self.clock) < limit {
            self.overdue_for = Duration::ZERO;
            return false;
        }
        self.overdue_for += gap;
        2 * hopeful <= sample.voters.len() + 1 || self.overdue_for >= CATCH_UP_MAX
    }

    /// Suspects the links once for each late commit. If no other leader is elected soon, small
    /// heartbeats must at least keep the keys usable. Padding can cost the quorum, which stops
    /// `clock`, so this counts real time.
    fn suspect_links(&mut self, waited: Duration) {
        let (now, is_late) = (self.last_poll, waited >= SUSPECT_LINKS_AFTER + 2 * self.pace);
        self.suspected_since = self.suspected_since.or(Some(now)).filter(|_| is_late);
        self.suspects_links =
            self.suspected_since.is_some_and(|since| now - since < self.timing.progress_limit);
    }

    /// Returns for how long a node may lack the entries after `held`.
    fn limit(&self, held: Option<u64>) -> Duration {
        self.timing.progress_limit + self.pace + self.transfer_time(held)
    }

    fn transfer_time(&self, held: Option<u64>) -> Duration {
        let bytes = self.appends.bytes_after(held).min(OUTSTANDING_BYTES_MAX);
        Duration::from_secs(bytes) / BYTES_PER_SECOND
    }

    fn late_after(&self) -> Duration {
        LATE_AFTER + self.timing.profile.round_trip_max()
    }
}

#[cfg(test)]
mod tests;
