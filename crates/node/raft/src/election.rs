//! When this node takes part in an election (ADR 122).
//!
//! openraft's election timer starts before a vote is synced, so on slow disks every voter would
//! time out during its own vote. This timer replaces it, and never counts time on the disk. It only
//! delays campaigns and refuses pre-votes, so safety does not depend on it: openraft still enforces
//! the election lease.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The longest that a voter waits for others to sync a vote, because its own took that long.
const VOTE_TIME_MAX: Duration = Duration::from_secs(2);
/// A timer that fires this late is on time.
const LATENESS_MIN: Duration = Duration::from_millis(10);
/// The most that one late timer adds to the slack. A single long pause is not starvation.
const LATENESS_MAX: Duration = Duration::from_millis(250);
const SLACK_MAX: Duration = Duration::from_secs(2);
/// The slack shrinks by the share of this time that the process spends on time.
const SLACK_MEMORY: Duration = Duration::from_secs(2);

/// The election timer. The log reports votes to it, and the transport reports leaders.
#[derive(Debug)]
pub(crate) struct Election {
    lease: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The last leader that was heard, and when.
    heard: Option<(u64, Instant)>,
    /// Votes that are not on the disk yet.
    unsynced_votes: usize,
    /// How long the last vote took to reach the disk.
    vote_time: Duration,
    /// By when the other voters have synced that vote too, unless a leader was heard since.
    counted_by: Option<Instant>,
    /// How much longer than usual other nodes may be silent, because processors are slow.
    slack: Duration,
}

impl Election {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, state: Mutex::default() }
    }

    /// Records that a leader was heard. A leader records its majority's newest acknowledgement.
    pub(crate) fn note_leader(&self, node: u64, at: Instant) {
        let mut state = self.state.lock();
        (state.heard, state.counted_by) = (Some((node, at)), None);
    }

    /// Returns the last leader that was heard, and when.
    pub(crate) fn heard(&self) -> Option<(u64, Instant)> {
        self.state.lock().heard
    }

    /// Records that a vote was handed to the disk.
    pub(crate) fn begin_vote(&self) {
        self.state.lock().unsynced_votes += 1;
    }

    /// Records that a vote took `time` to reach the disk.
    pub(crate) fn end_vote(&self, time: Duration, now: Instant) {
        let mut state = self.state.lock();
        state.unsynced_votes -= 1;
        // An equally slow voter takes twice as long if its disk was busy with another write.
        (state.vote_time, state.counted_by) = (time, Some(now + time.min(VOTE_TIME_MAX)));
    }

    /// Returns whether a vote is on its way to the disk.
    pub(crate) fn is_voting(&self) -> bool {
        self.state.lock().unsynced_votes > 0
    }

    /// Returns how much longer than this node other voters may need for the last vote.
    pub(crate) fn vote_time(&self) -> Duration {
        self.state.lock().vote_time.min(VOTE_TIME_MAX)
    }

    /// Records that a timer, which was set for `time`, fired `late`. A starved process takes that
    /// as a sign that its peers are starved too.
    pub(crate) fn note_timer(&self, time: Duration, late: Duration) {
        let slack = &mut self.state.lock().slack;
        let kept = slack.mul_f64(1.0 - time.div_duration_f64(SLACK_MEMORY).min(1.0));
        *slack = SLACK_MAX.min(kept + late.saturating_sub(LATENESS_MIN).min(LATENESS_MAX));
    }

    /// Returns how much later than usual other processes may be, because this one is starved.
    pub(crate) fn slack(&self) -> Duration {
        self.state.lock().slack
    }

    /// Returns the silence after which a leader, or a leader's majority, counts as lost.
    pub(crate) fn timeout(&self) -> Duration {
        self.lease + self.slack()
    }

    /// Returns when this node stops expecting a message from a leader, or the result of the
    /// election that it voted in. `None` if it has done neither since it started.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        let state = self.state.lock();
        let last = state.heard.map(|(_, at)| at).max(state.counted_by)?;
        Some(last + self.lease + state.slack)
    }

    /// Returns whether a new election would disturb a leader, or an election that is under way.
    pub(crate) fn is_engaged(&self, now: Instant) -> bool {
        self.is_voting() || self.expires_at() > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(300);
    const SECOND: Duration = Duration::from_secs(1);
    const POLL: Duration = Duration::from_millis(25);

    #[test]
    fn timer_starts_after_the_vote_is_synced_and_waits_for_equally_slow_voters() {
        let (election, now) = (Election::new(LEASE), Instant::now());
        assert!(!election.is_engaged(now));
        election.begin_vote();
        assert!(election.is_engaged(now + 60 * SECOND));
        election.end_vote(SECOND, now);
        assert_eq!(election.expires_at(), Some(now + SECOND + LEASE));
        election.note_leader(2, now);
        assert_eq!(election.expires_at(), Some(now + LEASE), "the election is over");
    }

    #[test]
    fn disk_that_hung_during_a_vote_does_not_delay_the_next_election_as_long() {
        let (election, now) = (Election::new(LEASE), Instant::now());
        election.begin_vote();
        election.end_vote(600 * SECOND, now);
        assert_eq!(election.expires_at(), Some(now + VOTE_TIME_MAX + LEASE));
    }

    #[test]
    fn starvation_extends_the_timeout_and_one_pause_hardly_does() {
        let election = Election::new(LEASE);
        election.note_timer(POLL, 60 * SECOND);
        assert_eq!(election.timeout(), LEASE + LATENESS_MAX);
        (0..100).for_each(|_| election.note_timer(POLL, 4 * POLL));
        assert_eq!(election.timeout(), LEASE + SLACK_MAX);
        (0..400).for_each(|_| election.note_timer(POLL, LATENESS_MIN));
        assert!(election.timeout() < LEASE + POLL, "ten seconds later");
    }
}
