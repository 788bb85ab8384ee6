//! Compares the cluster file's operators with the cluster's, which only a ceremony can change.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use twinkeep_cli_base::ui::output::{shell_word, shown};
use twinkeep_client::v1;
use twinkeep_keyring::Bundle;

use super::OPS;
use super::cluster_file::ClusterFile;
use super::initialize::check_unchanged;
use super::plan::{Facts, Goal};

/// Refuses a cluster file whose operators are not the cluster's.
pub(super) fn check(goal: &Goal<'_>, facts: &Facts<'_>) -> anyhow::Result<()> {
    let options = change_options(goal.cluster, &facts.root);
    if !options.is_empty() {
        let config = shell_word(&goal.out.join(format!("{OPS}/{OPS}.toml")).to_string_lossy());
        bail!(
            "the cluster file's operators or approvals differ from the cluster's. Update {} \
             to match `twinkeep cluster root-key`, or change the cluster with\n  twinkeep \
             --config {config} operator change DIR {}",
            shown(goal.file),
            options.join(" ")
        );
    }
    if is_rotated(&facts.root) { Ok(()) } else { check_unchanged(goal.cluster, &facts.files, &[]) }
}

/// Refuses, before a restore, a cluster file whose operators no recovery bundle names.
pub(super) fn check_bundles(goal: &Goal<'_>, bundles: &[Bundle]) -> anyhow::Result<()> {
    let names = |bundle: &Bundle| -> BTreeSet<_> {
        bundle.shares.iter().map(|share| share.operator.to_string()).collect()
    };
    ensure!(
        bundles.iter().any(|bundle| names(bundle).iter().eq(goal.cluster.operators.keys())),
        "the cluster file's operators differ from the recovery bundle's ({}). Give the current \
         --bundle, or list those under [operators] in {}",
        Vec::from_iter(bundles.first().map(names).unwrap_or_default()).join(", "),
        shown(goal.file)
    );
    Ok(())
}

/// Tells whether the root key was rotated since `init`.
pub(super) fn is_rotated(root: &v1::DescribeRootResponse) -> bool {
    root.root_key.as_ref().is_some_and(|key| key.epoch > 1)
}

pub(super) fn warn_of_outdated_shares(cluster: &ClusterFile, root: &v1::DescribeRootResponse) {
    let (threshold, shares) = (root.share_threshold, root.shares);
    if is_rotated(root) && (cluster.unseal.threshold, cluster.unseal.shares) != (threshold, shares)
    {
        say!("since a rotation, {threshold} of {shares} shares unseal; [unseal] is outdated");
    }
}

/// Returns the options of `twinkeep operator change` that make the cluster match the file.
pub(super) fn change_options(
    cluster: &ClusterFile,
    root: &v1::DescribeRootResponse,
) -> Vec<String> {
    let live: BTreeMap<_, _> =
        root.operators.iter().map(|one| (&one.name, &one.public_key)).collect();
    let added = cluster.operators.iter().filter(|(name, key)| live.get(name) != Some(key));
    let removed = live.iter().filter(|(name, key)| cluster.operators.get(**name) != Some(**key));
    let approvals = cluster.approvals();
    let threshold =
        (approvals != root.approvals_min as usize).then(|| format!("--threshold {approvals}"));
    let added = added.map(|(name, key)| format!("--add {name}={key}"));
    added.chain(removed.map(|(name, _)| format!("--remove {name}"))).chain(threshold).collect()
}
