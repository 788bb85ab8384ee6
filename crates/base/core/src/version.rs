//! The cluster version, which gates changes to commands and stored formats.

use crate::state::Fault;

/// Gates every change of `apply` and of formats. A cluster keeps its version, so that it can be
/// rolled back, until an operator raises it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode,
)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] pub u32);

impl ClusterVersion {
    /// The version of this release. All of its format changes share it.
    pub const NEWEST: Self = Self(27);
    /// The version of the previous release. A cluster below it serves no callers until it is
    /// migrated.
    pub const OLDEST_SERVED: Self = Self(26);
    /// The version of the first release, whose data still opens ([`crate::legacy`]).
    pub const OLDEST_READ: Self = Self(7);

    /// Tells whether a cluster at this version must be migrated before it serves callers.
    #[must_use]
    pub const fn needs_migration(self) -> bool {
        self.0 < Self::OLDEST_SERVED.0
    }

    /// Refuses a version whose rules this software does not know.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn check_understood(self) -> Result<(), Fault> {
        if self > Self::NEWEST {
            return Err(Fault::new(format!(
                "the cluster was raised to version {}, but this release supports at most version \
                 {}; upgrade this node and restart it",
                self.0,
                Self::NEWEST.0
            )));
        }
        if self < Self::OLDEST_READ {
            return Err(Fault::new(format!(
                "this data has cluster version {}, but this release reads only version {} and \
                 later; with release 0.5.0, raise the version, save a snapshot, and restore that",
                self.0,
                Self::OLDEST_READ.0
            )));
        }
        Ok(())
    }
}
