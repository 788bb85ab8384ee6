//! Names for the cluster versions whose rules and migrations the tests reach.

use twinkeep_core::record::ClusterVersion;

pub(super) const SET_CLOCK: ClusterVersion = ClusterVersion(8);
pub(super) const EXTERNAL: ClusterVersion = ClusterVersion(12);
pub(super) const SECRETS: ClusterVersion = ClusterVersion(13);
pub(super) const ACCESS_POINTS: ClusterVersion = ClusterVersion(14);
pub(super) const ADDRESSES: ClusterVersion = ClusterVersion(14);
pub(super) const BACKUPS: ClusterVersion = ClusterVersion(14);
pub(super) const TIMING_PROFILES: ClusterVersion = ClusterVersion(14);
pub(super) const UNSEALER_ROLE: ClusterVersion = ClusterVersion(14);
pub(super) const TENANTS: ClusterVersion = ClusterVersion(15);
pub(super) const SCALING: ClusterVersion = ClusterVersion(16);
pub(super) const ROOT_ROTATION: ClusterVersion = ClusterVersion(17);
pub(super) const CONTINUOUS_BACKUP: ClusterVersion = ClusterVersion(18);
pub(super) const POST_QUANTUM: ClusterVersion = ClusterVersion(19);
pub(super) const VAULT_API: ClusterVersion = ClusterVersion(20);
pub(super) const SECRET_ROTATION: ClusterVersion = ClusterVersion(21);
pub(super) const ACCESS_RULES: ClusterVersion = ClusterVersion(22);
pub(super) const BACKUP_HISTORY: ClusterVersion = ClusterVersion(23);
pub(super) const BOUNDED_STATE: ClusterVersion = ClusterVersion(23);
pub(super) const POD_RANGES: ClusterVersion = ClusterVersion(23);
pub(super) const LOGINS: ClusterVersion = ClusterVersion(24);
pub(super) const SIGNED_MEMBERSHIP: ClusterVersion = ClusterVersion(24);
pub(super) const SIZES: ClusterVersion = ClusterVersion(24);
pub(super) const APPROVALS: ClusterVersion = ClusterVersion(25);
pub(super) const KEY_CERTIFICATES: ClusterVersion = ClusterVersion(25);
pub(super) const INDEPENDENT_SECRETS: ClusterVersion = ClusterVersion(26);
