//! The replication mode: one row that says which durability an acknowledgement guarantees.

use crate::clock::UnixMs;
use crate::id::Revision;
use crate::name::ZoneName;
use crate::record::impl_record;

/// The replication mode. A cluster that never lost a zone has no such row and is in sync.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct ReplicationRecord {
    /// What is promised.
    #[n(0)]
    pub mode: Mode,
    /// Since when, by the replicated clock.
    #[n(1)]
    pub since_ms: UnixMs,
    /// Counts changes of the mode: what was judged under an earlier one does not count any more.
    #[n(2)]
    pub revision: Revision,
    /// The log entry that changed it.
    #[n(3)]
    pub index: u64,
}

impl_record!(ReplicationRecord in Cluster, b"replication");

/// What the cluster promises of a change that it acknowledges. Changed by commands alone, so that
/// all nodes know under which promise an entry was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Mode {
    /// Every data zone holds it.
    #[n(1)]
    Sync,
    /// One zone is lost; a majority without it holds what is acknowledged.
    #[n(2)]
    Degraded {
        /// The zone.
        #[n(0)]
        zone: ZoneName,
    },
    /// The zone responds again and is catching up. Writes are acknowledged as if it were still
    /// lost.
    #[n(3)]
    Recovering {
        /// The zone.
        #[n(0)]
        zone: ZoneName,
        /// The leader's last entry when the zone responded again. Once the zone has it, the zone
        /// has nearly caught up.
        #[n(1)]
        target: u64,
    },
}

impl Mode {
    /// Tells whether one mode may follow another: the one table of all legal moves.
    ///
    /// A zone that was lost is not believed to be whole again before it has caught up. Either zone
    /// can be lost in every mode, the other one even while the first still catches up.
    #[must_use]
    pub fn may_become(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::Degraded { zone: lost }, Self::Recovering { zone, .. }) => lost == zone,
            (Self::Recovering { .. }, Self::Sync) => true,
            (Self::Degraded { zone: lost }, Self::Degraded { zone }) => lost != zone,
            (Self::Sync | Self::Recovering { .. }, Self::Degraded { .. }) => true,
            (Self::Sync, Self::Sync | Self::Recovering { .. })
            | (Self::Degraded { .. }, Self::Sync)
            | (Self::Recovering { .. }, Self::Recovering { .. }) => false,
        }
    }

    /// Returns the zone that is not counted on, if there is one.
    #[must_use]
    pub fn missing(&self) -> Option<&ZoneName> {
        match self {
            Self::Sync => None,
            Self::Degraded { zone } | Self::Recovering { zone, .. } => Some(zone),
        }
    }
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Sync => f.write_str("sync"),
            Self::Degraded { zone } => write!(f, "degraded, {zone} is lost"),
            Self::Recovering { zone, .. } => write!(f, "recovering, {zone} catches up"),
        }
    }
}
