//! The leadership record: one row with the preferred zone and the drained zone.

use crate::clock::UnixMs;
use crate::id::Revision;
use crate::name::ZoneName;
use crate::record::impl_record;

/// The stored leadership settings. The row does not exist before the first change.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LeadershipRecord {
    /// The zones.
    #[n(0)]
    pub leadership: Leadership,
    /// When the drained zone was last changed, by the replicated clock.
    #[n(1)]
    pub drained_ms: UnixMs,
    /// Counts changes of this record.
    #[n(2)]
    pub revision: Revision,
}

impl_record!(LeadershipRecord in Cluster, b"leadership");

/// The preferred zone and the drained zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Leadership {
    /// The zone that should hold leadership while it is healthy.
    #[n(0)]
    pub preferred: Option<ZoneName>,
    /// The zone that should not hold leadership while another zone can.
    #[n(1)]
    pub drained: Option<ZoneName>,
}

impl Leadership {
    /// Tells whether the zone is drained.
    #[must_use]
    pub fn is_drained(&self, zone: &ZoneName) -> bool {
        self.drained.as_ref() == Some(zone)
    }

    /// Returns the zone that leadership returns to: the preferred zone, unless it is drained.
    #[must_use]
    pub fn home(&self) -> Option<&ZoneName> {
        self.preferred.as_ref().filter(|zone| !self.is_drained(zone))
    }
}
