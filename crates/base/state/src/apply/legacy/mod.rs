//! Opens the data of cluster versions that this release does not serve.
//!
//! Such data is replayed under its old [rules](twinkeep_core::legacy::Rules), and only then
//! migrated. Commands name the revisions that they expect, so the other order would refuse writes
//! that were acknowledged.

mod former;
mod migrate;

use twinkeep_core::record::ClusterVersion;
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::{Fault, Write};

use super::upgrade::Preview;
use super::{Apply, cluster_of, now_ms};

/// Raises a state that [needs a migration](ClusterVersion::needs_migration) to the newest version,
/// and leaves any other state as it is. Returns what was changed.
///
/// Offline only, and after the last log entry: a running cluster migrates in one log entry, because
/// the steps store their `index`.
///
/// # Errors
/// [`Fault`] when the store fails, has no cluster, or has an unknown version.
pub fn migrate(
    state: &mut dyn Write,
    index: u64,
    verifier: &dyn SignatureVerifier,
) -> Result<Option<Preview>, Fault> {
    let cluster = cluster_of(state)?;
    if !cluster.version.needs_migration() {
        return Ok(None);
    }
    let (changes, now_ms) = (Preview::of(state)?, now_ms(state)?);
    let mut apply = Apply::offline(state, &cluster, index, now_ms, verifier);
    apply.raise_to(ClusterVersion::NEWEST, cluster)?;
    Ok(Some(changes))
}
