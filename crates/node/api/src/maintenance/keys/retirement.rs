//! Decides which key versions are no longer in use.

use twinkeep_core::clock::{DAY_MS, UnixMs, Utc, now_ms};
use twinkeep_core::last_use::{Coverage, Usage, Used, is_tracked};
use twinkeep_core::lifecycle::LifecycleRefusal;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{ClusterVersion, KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_core::secret::VersionUse;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::Caches;

use crate::maintenance::collect_uses;

/// For how long a version must have been unused.
const UNUSED_DAYS: u32 = 30;

/// Fails if a secret needs one of the versions, or if one may have been used recently.
pub(crate) async fn check_unused(
    ports: &Ports,
    caches: &Caches,
    versions: &[KeyVersionRecord],
) -> Result<(), CallError> {
    let present = caches.records.cluster_version()?;
    if !is_tracked(present) {
        return Err(Refusal::VersionTooLow { present, needed: ClusterVersion::NEWEST }.into());
    }
    if versions.is_empty() {
        return Ok(());
    }
    let collection = collect_uses(ports, caches).await?.collection;
    let view = ports.control.view();
    let coverage = Coverage::read(&*view, collection)?;
    let since_ms = days_before(now_ms(&*view)?, UNUSED_DAYS);
    for version in versions {
        let (key, number) = (version.key, version.number);
        if VersionUse::exists(&*view, key, number)? {
            return Err(LifecycleRefusal::VersionNeeded(key, number).into());
        }
        let problem = match usage(&*view, &coverage, version, since_ms)? {
            Usage::Unused => continue,
            Usage::Used(at_ms) => format!("was last used at {}", Utc(at_ms)),
            Usage::Unknown => {
                let gap = coverage.problem().filter(|_| !coverage.is_complete_since(since_ms));
                let why = gap.as_deref().unwrap_or("its uses before the import are not known");
                format!("may have been used: {why}")
            }
        };
        return Err(CallError::InUse(format!(
            "version {number} of key {key} {problem}; move its data to the primary version and \
             wait until it has been unused for {UNUSED_DAYS} days, or set ignore_use (--ignore-use)"
        )));
    }
    Ok(())
}

/// The versions that a key's rule retires, unless they turn out to have been used.
pub struct AgedVersions {
    versions: Vec<KeyVersionRecord>,
    unused_days: u32,
}

impl AgedVersions {
    /// Reads them; `None` if there are none.
    pub fn of(state: &dyn Read, key: &KeyRecord) -> Result<Option<Self>, Fault> {
        let (lifecycle, now) = (&key.lifecycle, now_ms(state)?);
        let Some(rule) = lifecycle.retirement.rule else { return Ok(None) };
        let aged_ms = days_before(now, rule.after_days);
        let unused_days = rule.after_days.min(UNUSED_DAYS);
        let since_ms = days_before(now, unused_days);
        let all = KeyVersionRecord::list(state, key.id.as_bytes(), &[], usize::MAX)?;
        let mut versions = Vec::new();
        for (version, successor) in all.iter().zip(all.iter().skip(1)) {
            let (number, change) = (version.number, rule.change(lifecycle.protected));
            let id = KeyVersionRecord::stamp_id(key.id, number);
            if successor.created_ms <= aged_ms
                && change.has_effect_on(lifecycle.retirement.state(number))
                && Stamp::KeyVersionState.get(state, &id)? <= Some(aged_ms)
                && Used::Version(key.id, number).last_ms(state)? <= Some(since_ms)
                && !VersionUse::exists(state, key.id, number)?
            {
                versions.push(version.clone());
            }
        }
        Ok((!versions.is_empty()).then_some(Self { versions, unused_days }))
    }

    /// Returns those that are known to be unused as of a collection.
    pub fn unused(self, state: &dyn Read, collection: u64) -> Result<Vec<KeyVersionRecord>, Fault> {
        // Both from this view: the clock may have jumped, or been set back, since the collection.
        let coverage = Coverage::read(state, collection)?;
        let since_ms = days_before(now_ms(state)?, self.unused_days);
        let mut unused = Vec::new();
        for version in self.versions {
            if usage(state, &coverage, &version, since_ms)? == Usage::Unused {
                unused.push(version);
            }
        }
        Ok(unused)
    }
}

fn usage(
    state: &dyn Read,
    coverage: &Coverage,
    version: &KeyVersionRecord,
    since_ms: UnixMs,
) -> Result<Usage, Fault> {
    let last_ms = Used::Version(version.key, version.number).last_ms(state)?;
    // An imported history is older than its key, and was in use elsewhere until then.
    let was_elsewhere = KeyRecord::load(state, &version.key)?
        .is_some_and(|key| version.created_ms.max(since_ms) < key.created_ms);
    Ok(match coverage.usage(last_ms, version.created_ms, since_ms) {
        Usage::Unused if was_elsewhere => Usage::Unknown,
        usage => usage,
    })
}

fn days_before(at_ms: UnixMs, days: u32) -> UnixMs {
    at_ms.saturating_sub(u64::from(days) * DAY_MS)
}
