//! The protections that are on unless somebody turns them off.
//!
//! `setup`, `bootstrap`, `raise-version`, the console and the handlers take these values from
//! here. `apply` uses those marked "replicated", so changing one needs a new cluster version.

/// Whether a new backup schedule also ships the log. Without the log, a restore loses every write
/// since the last snapshot.
pub const BACKUP_IS_CONTINUOUS: bool = true;
/// Time between a new schedule's snapshots.
pub const BACKUP_INTERVAL_S: u32 = 86_400;
/// Number of snapshots that a new schedule keeps.
pub const BACKUP_KEEP: u32 = 30;

/// How long a node that is cut off keeps using a key that has no period of its own. Replicated.
pub const GRACE_S: u32 = 30;

/// Size of a node's audit log above which its oldest records are deleted. Replicated.
pub const AUDIT_BYTES_MAX: u64 = 4 << 30;

/// Changes per second to one instance's keys and secrets. Replicated.
pub const INSTANCE_WRITES_PER_S: u32 = 200;
/// Reads per second of their metadata. Replicated.
pub const INSTANCE_READS_PER_S: u32 = 2000;
/// Changes per second by one caller, who so cannot exhaust an instance alone. Replicated.
pub const CALLER_WRITES_PER_S: u32 = INSTANCE_WRITES_PER_S / 2;
/// Reads per second by one caller. Replicated.
pub const CALLER_READS_PER_S: u32 = INSTANCE_READS_PER_S / 2;
