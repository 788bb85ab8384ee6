//! Compares the cluster file's operators with the cluster's, which only a ceremony can change.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::{Client, v1};

use super::OPS;
use super::cluster_file::ClusterFile;
use super::initialize::check_unchanged;
use super::output_dir::OutputDir;
use crate::context::shell_word;

/// Refuses a cluster file whose operators are not the cluster's. Returns whether the root key was
/// rotated since `init`.
pub(super) async fn check(
    ops: &Client,
    cluster: &ClusterFile,
    file: &Path,
    out: &OutputDir,
) -> anyhow::Result<bool> {
    let root = ops.describe_root(v1::DescribeRootRequest::default()).await?;
    let options = change_options(cluster, &root);
    if !options.is_empty() {
        let config = shell_word(&out.caller(OPS).path("toml").to_string_lossy());
        bail!(
            "the cluster file's operators or approvals differ from the cluster's. Update {} \
             to match `twinkeep cluster root-key`, or change the cluster with\n  twinkeep \
             --config {config} operator change DIR {}",
            shown(file),
            options.join(" ")
        );
    }
    let is_rotated = root.root_key.is_some_and(|key| key.epoch > 1);
    let (threshold, shares) = (root.share_threshold, root.shares);
    if !is_rotated {
        check_unchanged(&cluster.init_options(), out, &[])?;
    } else if (cluster.unseal.threshold, cluster.unseal.shares) != (threshold, shares) {
        say!("since a rotation, {threshold} of {shares} shares unseal; [unseal] is outdated");
    }
    Ok(is_rotated)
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
