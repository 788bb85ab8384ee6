//! Instances that approach a quota or their end date. Metrics show the worst one, and
//! `twinkeep doctor` names them all.

use metrics::gauge;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::state::Fault;
use twinkeep_pipeline::metrics::{INSTANCE_EXPIRY_MIN_SECONDS, QUOTA_USAGE_MAX_RATIO};
use twinkeep_pipeline::ports::InstanceSet;
use twinkeep_pipeline::state::Caches;
use twinkeep_proto::v1;

const EXPIRY_NOTICE_MS: u64 = 30 * DAY_MS;
const QUOTA_NOTICE: f64 = 0.7;
const LISTED_MAX: usize = 1000;

/// Returns each end date, and each quota of QPS, keys or secrets with its usage.
fn levels(caches: &Caches, instances: &InstanceSet) -> Result<Vec<v1::InstanceWarning>, Fault> {
    let mut all = Vec::new();
    for instance in instances.iter().filter(|instance| instance.settings.release.is_none()) {
        let (terms, named) = (instance.settings.terms, || v1::InstanceWarning {
            name: instance.name.to_string(),
            ..Default::default()
        });
        let quota = |quota: &str, used, limit: u32| v1::InstanceWarning {
            quota: quota.to_owned(),
            used,
            limit: limit.into(),
            ..named()
        };
        all.extend(
            terms
                .stops_ms()
                .map(|expires_unix_ms| v1::InstanceWarning { expires_unix_ms, ..named() }),
        );
        all.extend(
            terms.qps.map(|limit| quota("qps", caches.quotas.demand(instance.id).into(), limit)),
        );
        if let Some(limit) = terms.secrets {
            all.push(quota("secrets", caches.records.secret_count(instance.id)?, limit));
        }
        if let Some(limit) = terms.keys {
            all.push(quota("keys", caches.records.key_count(instance.id)?, limit));
        }
    }
    Ok(all)
}

fn ratio(level: &v1::InstanceWarning) -> f64 {
    level.used as f64 / level.limit.max(1) as f64
}

/// Returns the warnings, end dates first and then the fullest quotas.
pub(crate) fn warnings(
    caches: &Caches,
    instances: &InstanceSet,
    now_ms: UnixMs,
) -> Result<Vec<v1::InstanceWarning>, Fault> {
    let mut all = levels(caches, instances)?;
    all.retain(|level| {
        (1..=now_ms + EXPIRY_NOTICE_MS).contains(&level.expires_unix_ms)
            || ratio(level) >= QUOTA_NOTICE
    });
    all.sort_by(|one, other| {
        one.quota
            .is_empty()
            .cmp(&other.quota.is_empty())
            .then(ratio(one).total_cmp(&ratio(other)))
            .reverse()
    });
    all.truncate(LISTED_MAX);
    Ok(all)
}

/// Sets the gauges of the instances' quotas and terms.
pub fn show_metrics(caches: &Caches, instances: &InstanceSet, now_ms: UnixMs) -> Result<(), Fault> {
    let all = levels(caches, instances)?;
    for quota in ["qps", "keys", "secrets"] {
        gauge!(QUOTA_USAGE_MAX_RATIO, "quota" => quota)
            .set(all.iter().filter(|level| level.quota == quota).map(ratio).fold(0.0, f64::max));
    }
    let first_ms = all
        .iter()
        .map(|level| level.expires_unix_ms)
        .filter(|at_ms| *at_ms != 0)
        .fold(now_ms + 365 * DAY_MS, u64::min);
    gauge!(INSTANCE_EXPIRY_MIN_SECONDS).set((first_ms as f64 - now_ms as f64) / 1000.0);
    Ok(())
}
