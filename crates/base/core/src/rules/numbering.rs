//! The ranges of log indexes and version numbers that each incarnation uses.
//!
//! A restore or a forced recovery can lose the newest versions of a key or secret, while
//! ciphertexts and callers still name them. Their numbers are not used
//! again (ADR 68).

use crate::id::{Incarnation, KeyVersionNumber};
use crate::record::{ClusterRecord, KeyVersionRecord};

/// The version numbers of one key that are reserved for each incarnation.
const KEY_VERSIONS_PER_INCARNATION: u64 = 10_000;
/// The version numbers of one secret that are reserved for each incarnation.
const SECRET_VERSIONS_PER_INCARNATION: u64 = 1_000_000_000;
/// The number of log indexes reserved for each incarnation. Each incarnation starts at its own
/// range. Clients ask every node for the newest index that they have seen, and must never wait for
/// an index of an ended incarnation, whose last index is unknown. Decimal, so that indexes are easy
/// to read.
const ENTRIES_PER_INCARNATION: u64 = 1_000_000_000_000;
/// The highest incarnation whose log indexes still fit.
pub const INCARNATION_MAX: u64 = 1_000_000;

/// Returns the first log index of an incarnation, given the `last` entry that is kept.
#[must_use]
pub fn first_index(last: u64, begins: Incarnation) -> u64 {
    (last + 1).max(begins.get().min(INCARNATION_MAX) * ENTRIES_PER_INCARNATION)
}

/// Returns the highest key version number that is reserved for earlier incarnations: 0 in the first
/// incarnation, and before cluster version 18.
#[must_use]
pub fn reserved_key_versions(cluster: &ClusterRecord) -> u64 {
    reserved(cluster, KEY_VERSIONS_PER_INCARNATION)
}

/// Returns the highest secret version number that is reserved for earlier incarnations.
pub fn reserved_secret_versions(cluster: &ClusterRecord) -> u64 {
    reserved(cluster, SECRET_VERSIONS_PER_INCARNATION)
}

/// Returns the number of the version after a key's primary version; `None` if the numbers are used
/// up. The first rotation in an incarnation skips the numbers that may have been lost.
#[must_use]
pub fn next_key_version(
    cluster: &ClusterRecord,
    primary: &KeyVersionRecord,
) -> Option<KeyVersionNumber> {
    let first_free = u32::try_from(reserved_key_versions(cluster).saturating_add(1))
        .ok()
        .and_then(|number| KeyVersionNumber::new(number).ok())
        .filter(|_| is_inherited(cluster, primary));
    Some(primary.number.next()?.max(first_free.unwrap_or(KeyVersionNumber::FIRST)))
}

/// Tells whether a version that has no record may have existed in an earlier incarnation. `first`
/// is the key's oldest version.
#[must_use]
pub fn may_be_lost(
    cluster: &ClusterRecord,
    first: &KeyVersionRecord,
    number: KeyVersionNumber,
) -> bool {
    is_inherited(cluster, first) && u64::from(number.get()) <= reserved_key_versions(cluster)
}

fn reserved(cluster: &ClusterRecord, per_incarnation: u64) -> u64 {
    if !cluster.rules().reserves_version_numbers() {
        return 0;
    }
    (cluster.incarnation.get() - 1).saturating_mul(per_incarnation)
}

/// Tells whether a version was created before the current incarnation. The result has no meaning in
/// the first incarnation, which reserves no numbers.
fn is_inherited(cluster: &ClusterRecord, version: &KeyVersionRecord) -> bool {
    version.created_index < first_index(0, cluster.incarnation)
}
