//! The timers and leases that depend on the distance between nodes, and the inequalities between
//! them.
//!
//! A node keeps the profile that it started with, so profiles are mixed during a change, for any
//! length of time. The constants here are what one node assumes of another, and are therefore the
//! same in all profiles. [`Timing`] holds the timeouts that differ. Each is checked against the
//! constants, which makes every mix safe (ADR 40).

use std::time::Duration;

use twinkeep_core::timing::TimingProfile;

use crate::freshness::ROUNDS;

/// Interval between a leader's heartbeats. A voter that takes longer to respond gets one per round
/// trip.
pub const HEARTBEAT: Duration = ms(50);
/// The same for a learner that responds. Below an election lease, since a voter that is recorded as
/// a learner counts in quorums until the membership has followed.
pub(crate) const LEARNER_HEARTBEAT: Duration = ms(200);
/// Time between the campaigns of two voters: enough for a message between data nodes.
pub(crate) const CAMPAIGN_STEP: Duration = ms(40);
/// Length of a sync lease, from the sending of a heartbeat that a majority acknowledged.
pub const SYNC_LEASE: Duration = ms(250);
/// Silence after which a voter, and a zone whose voters are all silent, is not waited for. Measured
/// from the sending of the last acknowledged message.
pub const SILENCE_MAX: Duration = ms(1_000);
/// How long after a transfer request a new leader assumes that it was elected by that transfer,
/// and how long a leader that prepares a transfer grants no sync leases.
pub(crate) const TRANSFER_WINDOW: Duration = ms(2_000);

/// The timeouts of one profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The profile that they derive from.
    pub profile: TimingProfile,
    /// How long the target of a transfer waits until it has synced the leader's log.
    pub election_min: Duration,
    /// The election lease: a voter that hears a leader refuses candidates for this long.
    pub election_max: Duration,
    /// Limit for a new connection, including TLS, for a `Hello`, and for an HTTP/2 ping.
    pub connect: Duration,
    /// Time allowed for a request that a peer can respond to at once.
    pub(crate) exchange: Duration,
    /// How long a new leader waits for a voter's first response.
    pub(crate) first_response: Duration,
    /// The same after a transfer, which gives no reason to expect that a zone is lost.
    pub(crate) first_response_after_transfer: Duration,
    /// Silence after which a node is not chosen as the next leader.
    pub(crate) successor_silence: Duration,
    /// Time in which a connected majority elects a leader and commits an entry.
    pub(crate) failover: Duration,
    /// How long a voter or the leader may lack a small committed entry.
    pub(crate) progress_limit: Duration,
}

impl Timing {
    /// The timeouts of the default profile.
    pub const DEFAULT: Self = Self {
        profile: TimingProfile::Default,
        election_min: ms(150),
        election_max: ms(300),
        connect: ms(1_000),
        exchange: ms(100),
        first_response: ms(50),
        first_response_after_transfer: ms(300),
        successor_silence: ms(200),
        failover: ms(1_000),
        progress_limit: ms(2_000),
    };

    const WIDE_AREA: Self = Self {
        profile: TimingProfile::WideArea,
        election_min: ms(500),
        election_max: ms(900),
        connect: ms(2_000),
        exchange: ms(300),
        first_response: ms(300),
        first_response_after_transfer: ms(550),
        successor_silence: ms(500),
        failover: ms(3_000),
        progress_limit: ms(2_500),
    };

    /// Returns the timeouts of a profile.
    #[must_use]
    pub const fn of(profile: TimingProfile) -> Self {
        match profile {
            TimingProfile::Default => Self::DEFAULT,
            TimingProfile::WideArea => Self::WIDE_AREA,
        }
    }

    /// How long a new leader waits for a voter's first response.
    #[must_use]
    pub fn first_response_timeout(&self, by_transfer: bool) -> Duration {
        if by_transfer { self.first_response_after_transfer } else { self.first_response }
    }

    /// Limit for one attempt of the boot handshake, which may have to connect first.
    pub(crate) fn handshake_attempt(&self) -> Duration {
        3 * self.exchange
    }

    /// How long entries still go to a removed node, which learns of its removal from them.
    pub(crate) fn removal_notice(&self) -> Duration {
        2 * self.exchange
    }

    /// Silence after which a connection with a call in flight gets an HTTP/2 ping.
    pub(crate) fn ping_interval(&self) -> Duration {
        self.connect / 2
    }

    /// Time within which a call on a dead connection fails. A shorter time would close the
    /// connections of a starved process, which would then spend its share on TLS handshakes.
    #[must_use]
    pub fn dead_connection(&self) -> Duration {
        self.ping_interval() + self.connect
    }

    /// How long a node that is catching up goes without a leader before it repeats its boot
    /// handshake.
    pub(crate) fn handshake_repeat(&self) -> Duration {
        3 * self.failover
    }

    /// How long a node that resigned leaves elections to the others. They may need the witness.
    pub(crate) fn last_resort(&self) -> Duration {
        3 * self.failover
    }

    /// Returns the first inequality that does not hold. A node does not start with such timers.
    pub(crate) fn violation(&self) -> Option<&'static str> {
        let mut rules = self.safety().into_iter().chain(self.liveness());
        rules.find(|(longer, shorter, _)| longer <= shorter).map(|(.., rule)| rule)
    }

    /// Without these, a write could be acknowledged without a zone that still holds a sync lease.
    fn safety(&self) -> [Rule; 3] {
        // The margin is many times what clocks drift.
        let sync_lease = SYNC_LEASE + SYNC_LEASE / 10;
        [
            (self.election_max, sync_lease, "the election lease must outlast a sync lease"),
            // The request, the successor's wait for the log, and its vote.
            (TRANSFER_WINDOW, 3 * self.election_min, "a transfer must end within its window"),
            (
                self.election_max,
                LEARNER_HEARTBEAT,
                "heartbeats must renew a learner's election lease",
            ),
        ]
    }

    /// Without these, a node at the profile's longest round trip would count as down.
    fn liveness(&self) -> [Rule; 9] {
        let trip = self.profile.round_trip_max();
        // The age of the newest acknowledged heartbeat, just before the next acknowledgement.
        let age = HEARTBEAT + 2 * trip;
        // The election lease and four turns, then pre-vote, vote, first commit and a read index.
        let failover = self.election_max + 4 * CAMPAIGN_STEP + 5 * trip;
        let freshness = self.profile.freshness_lease_min();
        [
            (self.exchange.min(self.first_response), trip, "a response needs a round trip"),
            (SYNC_LEASE, trip, "a sync lease must outlast a round trip"),
            (self.connect, 3 * trip, "TCP, TLS and a request need three round trips"),
            (
                Self::DEFAULT.handshake_attempt(),
                trip,
                "a node with an outdated profile must be able to rejoin",
            ),
            (self.election_max, age, "heartbeats must renew the leader's lease"),
            (self.successor_silence.min(SILENCE_MAX), age, "a healthy voter must not seem silent"),
            (self.failover, failover, "an election must fit into the failover time"),
            (freshness / ROUNDS, age, "a freshness lease must be renewable in time"),
            (freshness - freshness / ROUNDS, failover, "a freshness lease must outlast a failover"),
        ]
    }
}

/// A duration, one that it has to exceed, and why.
type Rule = (Duration, Duration, &'static str);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_satisfies_every_inequality() {
        for profile in TimingProfile::ALL {
            let timing = Timing::of(profile);
            assert_eq!((timing.profile, timing.violation()), (profile, None));
        }
    }

    #[test]
    fn timers_that_end_before_a_sync_lease_are_refused() {
        let timing = Timing { election_max: SYNC_LEASE, ..Timing::DEFAULT };
        assert!(timing.violation().unwrap().contains("sync lease"), "{timing:?}");
    }

    #[test]
    fn default_timers_do_not_support_wide_area_round_trips() {
        let timing = Timing { profile: TimingProfile::WideArea, ..Timing::DEFAULT };
        assert_eq!(timing.violation(), Some("a response needs a round trip"));
    }
}
