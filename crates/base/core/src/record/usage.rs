//! The number of GCM encryptions with each key version in an HSM.
//!
//! Suite 0x10 needs the count, because all its random IVs are used with one key. For simplicity,
//! suite 0x11 has the same limit.

use crate::id::KeyVersionId;
use crate::record::impl_record;

/// The encryptions that nodes have reported for a key version. Row: `wear/`, version id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct UsageCounter {
    /// The key version.
    #[n(0)]
    pub version: KeyVersionId,
    /// Its encryptions, roughly: a report may be repeated, and a node that fails takes its last
    /// ones along.
    #[n(1)]
    pub encryptions: u64,
}

impl UsageCounter {
    /// From here on a version encrypts no more: half of the 2^32 of NIST SP 800-38D, 8.3, since the
    /// count is rough.
    pub const ENCRYPTIONS_MAX: u64 = 1 << 31;
    /// The latest count at which a key is rotated, which leaves time to create the new version.
    pub const ROTATE_AFTER_MAX: u64 = 1 << 30;
}

impl_record!(UsageCounter in Cluster, version: KeyVersionId => [b"wear/", version.as_bytes()]);
