//! Derives findings from the collected [`Facts`]. No I/O.

mod audit;
mod backups;
mod callers;
pub(crate) mod causes;
mod certificates;
mod clocks;
mod deletions;
mod dependencies;
mod disks;
mod expiring;
mod external;
mod hsms;
mod instances;
mod jobs;
pub(crate) mod key_policies;
mod nodes;
mod operators;
mod outage;
mod peers;
mod progress;
mod redundancy;
mod root_age;
mod root_ceremony;
mod rotation;
mod settings;
mod shared_backup;
mod size;
mod timing;
mod versions;
mod zones;

use super::facts::{Certificate, Facts, Machine, Mode, Node, NodeReport};
use super::finding::{Finding, Level, Remedy, note, warning};
use super::verdict::Verdict;

const DAY_S: u64 = 24 * 3600;

/// Returns all findings, warnings first.
pub(super) fn findings(facts: &Facts, verdict: &Verdict) -> Vec<Finding> {
    let mut all = Vec::from_iter(versions::migration(facts));
    // Until then, the remedies for a needed zone and for mixed releases would be wrong.
    let is_migrated = all.is_empty();
    all.extend(outage::finding(verdict));
    all.extend(progress::findings(facts));
    all.extend(facts.nodes.iter().flat_map(|node| nodes::node_findings(facts, node)));
    all.extend(hsms::findings(facts));
    all.extend(external::findings(facts));
    all.extend(dependencies::findings(facts));
    all.extend(audit::findings(facts));
    all.extend(backups::finding(facts));
    all.extend(backups::log_findings(facts));
    all.extend(size::on_host(facts));
    all.extend(redundancy::slack(facts).into_iter().filter(|_| is_migrated));
    all.extend(zones::replication(facts));
    all.extend(zones::leadership(facts));
    all.extend(redundancy::topology(facts));
    all.extend(clocks::clocks(facts));
    all.extend(clocks::cluster_clock(facts));
    all.extend(deletions::deletions_held(facts));
    all.extend(deletions::secret_keys(facts));
    all.extend(instances::instances(facts));
    all.extend(callers::finding(facts));
    all.extend(key_policies::findings(facts));
    all.extend(rotation::findings(facts));
    all.extend(jobs::findings(facts));
    all.extend(timing::findings(facts));
    all.extend(settings::findings(facts));
    all.extend(versions::versions(facts).into_iter().filter(|_| is_migrated));
    all.extend(
        facts
            .certificates
            .iter()
            .filter_map(|c| certificates::certificate(c, None, facts.now_unix)),
    );
    all.extend(expiring::findings(facts));
    all.extend(root_age::finding(facts));
    all.extend(root_ceremony::findings(facts));
    all.extend(operators::operators(facts).or_else(|| operators::bundle(facts)));
    all.sort_by_key(|finding| finding.level);
    all
}

#[cfg(test)]
pub(super) mod tests;
