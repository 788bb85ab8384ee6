//! The findings about callers whose access changes at `raise-version`.

use twinkeep_client::v1::AccessChange;

use super::super::facts::Facts;
use super::{Finding, note};

/// Describes a change of one caller's access.
pub fn access_change(
    AccessChange { caller, policy, instance_id, change, cluster_version, .. }: &AccessChange,
) -> String {
    let scope = if instance_id.is_empty() { "the cluster" } else { instance_id };
    let version = if *cluster_version == 0 { 22 } else { *cluster_version };
    let policy = if policy.is_empty() { String::new() } else { format!("policy {policy} ") };
    format!("from cluster version {version}, {caller} {change} ({policy}in {scope})")
}

/// Notes, because the change is usually what the policy's author meant.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let finding = |text, fix: &str| note("access-changes", text, fix.to_owned());
    match &facts.access_changes {
        Ok(changes) => changes.iter().map(|one| finding(access_change(one), &one.fix)).collect(),
        Err(error) => vec![finding(
            format!("cannot list the callers whose access changes at `raise-version`: {error}"),
            "run `twinkeep cluster raise-version` without `--yes`, which only lists them",
        )],
    }
}
