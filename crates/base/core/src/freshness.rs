//! How stale a node's state may be while the node uses keys.
//!
//! A node holds a freshness lease: its state counts as fresh for a fixed time after the leader
//! confirmed it. The time is the same on all nodes, because a leader that waits for leases to
//! expire must know it. Each key chooses what happens after the lease expires: [`WhenStale`].

use std::time::Duration;

/// Length of the lease in a cluster that says nothing else.
pub const LEASE_DEFAULT: Duration = Duration::from_secs(5);
/// Shortest lease: below it an election would end every one.
pub const LEASE_MIN: Duration = Duration::from_secs(1);
/// The longest lease, and so the longest that disabling a key waits for an unreachable node.
pub const LEASE_MAX: Duration = Duration::from_secs(60);

/// Whether a key is used on a node whose state may be old.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum WhenStale {
    /// It is not: a disable reaches it everywhere within one lease.
    #[n(1)]
    FailClosed,
    /// It is, for so long after the state was last known to be fresh: a node that is cut off goes
    /// on.
    #[n(2)]
    Grace {
        /// How long.
        #[n(0)]
        seconds: u32,
    },
}

impl WhenStale {
    /// What holds for a key when neither it nor its instance says anything. A revocation waits out
    /// a period up to this one.
    pub const DEFAULT: Self = Self::Grace { seconds: crate::defaults::GRACE_S };
    /// The default below cluster version 27.
    pub const FORMER_DEFAULT: Self = Self::Grace { seconds: 3600 };
    /// Longest grace, in seconds: a day.
    pub const GRACE_SECONDS_MAX: u32 = 24 * 3600;

    /// Returns how old the state may be once the lease has expired; zero for none at all.
    #[must_use]
    pub const fn grace(self) -> Duration {
        Duration::from_secs(self.seconds() as u64)
    }

    /// Returns [`Self::grace`] in seconds.
    #[must_use]
    pub const fn seconds(self) -> u32 {
        match self {
            Self::FailClosed => 0,
            Self::Grace { seconds } => seconds,
        }
    }
}
