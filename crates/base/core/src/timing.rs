//! The timing profile: how far apart a cluster's nodes may be. `twinkeep-raft` derives its timers
//! from it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::freshness::LEASE_MIN;

/// A named set of Raft timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum TimingProfile {
    /// All nodes are in one region.
    #[default]
    #[n(0)]
    Default,
    /// The witness is in another region. Failover takes longer.
    #[n(1)]
    WideArea,
}

impl TimingProfile {
    /// All profiles.
    pub const ALL: [Self; 2] = [Self::Default, Self::WideArea];

    /// Returns the name that the API and the command line use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::WideArea => "wide-area",
        }
    }

    /// Returns the longest supported round trip between two nodes.
    #[must_use]
    pub const fn round_trip_max(self) -> Duration {
        match self {
            Self::Default => Duration::from_millis(30),
            Self::WideArea => Duration::from_millis(200),
        }
    }

    /// Returns the shortest freshness lease that outlasts a failover.
    #[must_use]
    pub const fn freshness_lease_min(self) -> Duration {
        match self {
            Self::Default => LEASE_MIN,
            Self::WideArea => Duration::from_secs(4),
        }
    }

    /// Returns the value for the cluster record. The default is left out, because the stored
    /// record has no such field then.
    #[must_use]
    pub fn stored(self) -> Option<Self> {
        (self != Self::Default).then_some(self)
    }
}

impl fmt::Display for TimingProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text names no timing profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `default` or `wide-area`")]
pub struct UnknownProfile;

impl FromStr for TimingProfile {
    type Err = UnknownProfile;

    fn from_str(text: &str) -> Result<Self, UnknownProfile> {
        Self::ALL.into_iter().find(|profile| profile.name() == text).ok_or(UnknownProfile)
    }
}
