//! Writes the node list for the operators, and collects their approvals.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::service::admission::{approvals_of, now_ms};
use twinkeep_cli_base::ui::output::{plain, shown};
use twinkeep_client::v1;
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::id::Incarnation;
use twinkeep_orders::{NodeList, OrderFile};

use super::cluster_file::ClusterFile;
use super::output_dir::OutputDir;
use super::prepare::Prepared;
use crate::work_dir::signature_files;

/// A list that expires sooner leaves no time to join.
const REMAINING_MS_MIN: u64 = 30_000;

/// Approvals by operator, then by node.
pub(super) type Approvals = BTreeMap<String, BTreeMap<String, Approval>>;

/// Returns the saved list while it is valid for all pending nodes. Otherwise writes a new one.
pub(super) fn node_list(
    pending: &[&Prepared<'_>],
    status: &v1::GetStatusResponse,
    lifetime_s: u64,
    out: &OutputDir,
) -> anyhow::Result<NodeList> {
    let expiring_at = |expires_ms| {
        let mut nodes = BTreeMap::new();
        for Prepared { host, csr_pem, key_digest, .. } in pending {
            let order = AdmissionOrder {
                cluster: status.cluster_id.parse()?,
                incarnation: Incarnation::new(status.incarnation)?,
                spki_sha256: key_digest.context("the node's key was not read")?,
                role: host.node.role(),
                zone: host.node.zone.parse()?,
                expires_ms,
            };
            nodes.insert(host.node.name.clone(), OrderFile::new(order, csr_pem.clone())?);
        }
        anyhow::Ok(NodeList::new(nodes)?)
    };
    let (path, now_ms) = (out.path(OutputDir::ORDER), now_ms()?);
    if let Some(text) = out.read(OutputDir::ORDER)? {
        let saved = NodeList::parse(&text).with_context(|| {
            format!("{} is damaged; delete it to get a new order", shown(&path))
        })?;
        let expires_ms = saved.first().expires_ms;
        let is_listed = |(name, file): (&String, &OrderFile)| {
            saved.nodes().get(name).map(OrderFile::order) == Some(file.order())
        };
        let why = if !expiring_at(expires_ms)?.nodes().iter().all(is_listed) {
            "the nodes or their keys have changed"
        } else if expires_ms < now_ms + REMAINING_MS_MIN {
            "it has expired"
        } else {
            return Ok(saved);
        };
        say!("replacing {}, because {why}; it needs new approvals", shown(&path));
    }
    let list = expiring_at(now_ms + lifetime_s * 1000)?;
    out.write(&path, &list.to_text())?;
    Ok(list)
}

/// Returns the approvals of the operators who have signed the whole list, and reports why any
/// others do not count.
pub(super) fn collect(
    cluster: &ClusterFile,
    list: &NodeList,
    folder: &Path,
) -> anyhow::Result<Approvals> {
    let mut approvals = Approvals::new();
    for path in signature_files(folder)? {
        match read(cluster, list, &path) {
            Ok(found) => {
                for (node, approval) in found {
                    approvals
                        .entry(approval.operator.to_string())
                        .or_default()
                        .insert(node, approval);
                }
            }
            Err(error) => say!("ignoring {}: {}", shown(&path), plain(&format!("{error:#}"))),
        }
    }
    let all = list.nodes().len();
    approvals.retain(|operator, nodes| {
        if nodes.len() < all {
            say!(
                "the approval of {operator} covers {} of {all} nodes; copy all of its lines",
                nodes.len()
            );
        }
        nodes.len() == all
    });
    Ok(approvals)
}

fn read(
    cluster: &ClusterFile,
    list: &NodeList,
    path: &Path,
) -> anyhow::Result<Vec<(String, Approval)>> {
    ensure!(path.is_file(), "it is not a file");
    let verify = |approval: Approval| {
        let operator = &approval.operator;
        let key = cluster.signing_key(operator.as_str());
        let key = key.with_context(|| format!("{operator} is not in [operators]"))?;
        let node = list.approved_node(&approval, &key);
        let node = node.with_context(|| {
            format!("it is for another order, or not signed with the key of {operator}")
        })?;
        Ok((node.to_owned(), approval))
    };
    approvals_of(&path.to_string_lossy())?.into_iter().map(verify).collect()
}
