//! The rate limits of control calls. They are replicated, and each node enforces them on its own.

use crate::defaults;
use crate::id::Revision;
use crate::record::impl_record;

/// Control calls per second that a node accepts; 0 for no limit. The default limits nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RateLimits {
    /// Changes to the keys and secrets of one instance.
    #[n(0)]
    pub instance_writes: u32,
    /// Reads of their metadata.
    #[n(1)]
    pub instance_reads: u32,
    /// Changes by one caller.
    #[n(2)]
    pub caller_writes: u32,
    /// Reads by one caller.
    #[n(3)]
    pub caller_reads: u32,
}

impl RateLimits {
    /// The limits of a new cluster.
    pub const INITIAL: Self = Self {
        instance_writes: defaults::INSTANCE_WRITES_PER_S,
        instance_reads: defaults::INSTANCE_READS_PER_S,
        caller_writes: defaults::CALLER_WRITES_PER_S,
        caller_reads: defaults::CALLER_READS_PER_S,
    };
}

/// The stored limits. A cluster that an earlier release created may lack them until its version
/// is raised.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RateLimitsRecord {
    /// The limits.
    #[n(0)]
    pub limits: RateLimits,
    /// Counts changes of this record.
    #[n(1)]
    pub revision: Revision,
}

impl_record!(RateLimitsRecord in Cluster, b"rate-limits");
