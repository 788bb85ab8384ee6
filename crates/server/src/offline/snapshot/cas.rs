//! The CAs of a restored state: their expiry, and `--new-cas`.

use anyhow::Context as _;
use twinkeep_core::ca::{self, CaRecord};
use twinkeep_core::clock::{Clock as _, DAY_MS, Utc};
use twinkeep_core::id::Revision;
use twinkeep_core::record::{ClusterRecord, Record as _, SealedRecord};
use twinkeep_core::state::Write as _;
use twinkeep_pki::Validity;
use twinkeep_pki::certificate::{created_ms, end_unix};

use super::file::cluster;
use super::point::{Point, next_marker};
use super::report::warn;
use crate::admin::authorities::Authorities;
use crate::clock::SystemClock;

/// How long before the CAs' expiry a restore warns, as `doctor` does.
const WARNING_MS: u64 = 400 * DAY_MS;

/// Returns the reason to refuse a restore if the issuing CAs have expired. Warns if they expire
/// soon.
pub(super) fn check_expiry(point: &Point<'_>) -> anyhow::Result<Option<String>> {
    // The three CAs have the same validity.
    let root = cluster(&point.state)?.roots.node;
    let end_ms = end_unix(&root.into()).context("the node CA")?.saturating_mul(1000);
    let (end, now_ms) = (Utc(end_ms), SystemClock.unix_ms());
    if end_ms <= now_ms {
        return Ok(Some(format!(
            "the backup's CAs expired at {end}, and this machine's clock shows {}; pass --new-cas \
             to create new CAs",
            Utc(now_ms)
        )));
    }
    if end_ms - now_ms < WARNING_MS {
        warn(&format!(
            "the backup's CAs expire at {end}, and a cluster that uses them stops serving then; \
             replace them with `twinkeep cluster rotate-ca`, or restore with --new-cas"
        ));
    }
    Ok(None)
}

/// Replaces every trusted generation with a new one, which ends a rotation in progress.
pub(super) fn replace(point: &Point<'_>) -> anyhow::Result<()> {
    let cluster = cluster(&point.state)?;
    let record = next_record(point, &cluster)?;
    let generation = record.issuing;
    let lifetime = ca::lifetime(0).map_err(anyhow::Error::msg)?;
    let validity = Validity::starting(SystemClock.unix_ms() / 1000, lifetime);
    let new = Authorities::create(cluster.id, generation, validity)?;
    let keys = new.sealed(&point.root.keyring(&point.state)?, generation)?;

    let mut transaction = point.state.begin();
    for old in ca::trusted(&transaction, &cluster)? {
        for name in ca::NAMES {
            transaction
                .delete(SealedRecord::TABLE, &SealedRecord::row(&ca::key_id(name, old.generation)));
        }
    }
    keys.iter().for_each(|key| key.store(&mut transaction));
    record.store(&mut transaction);
    ClusterRecord { roots: new.roots(), ..cluster }.store(&mut transaction);
    point.state.commit(transaction, &next_marker(&point.state)?)?;
    Ok(())
}

/// Returns the record of the new generation.
fn next_record(point: &Point<'_>, cluster: &ClusterRecord) -> anyhow::Result<CaRecord> {
    let (mut last, first_created_ms, revision) = match CaRecord::load(&point.state.latest(), &())? {
        Some(old) => (
            old.last,
            old.first_created_ms,
            old.revision.next().context("there is no higher revision")?,
        ),
        None => (0, created_ms(&cluster.roots.node).unwrap_or(0), Revision::FIRST),
    };
    for other in &point.others {
        last = last.max(CaRecord::load(&other.state.latest(), &())?.map_or(0, |other| other.last));
    }
    let issuing = last.checked_add(1).context("there is no higher CA generation")?;
    Ok(CaRecord { issuing, other: None, last: issuing, first_created_ms, revision })
}
