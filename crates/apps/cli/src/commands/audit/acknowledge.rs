//! `twinkeep audit acknowledge`.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use twinkeep_audit::signed::{self, PublicKey};
use twinkeep_client::{Client, v1};
use twinkeep_core::id::{ClusterId, InstanceId};
use twinkeep_delivery::{Acknowledgement, LostNode, Range, store_acknowledgement};

use super::bucket::Credential;
use super::read_keys;
use crate::context::Context;
use crate::ui::exit::Usage;
use crate::ui::output::{Show, plain, show, time};
use crate::ui::parse::node_id;
use crate::ui::prompt::{confirm_on_terminal, is_interactive};

/// Store a signed record that a node is lost, so that `audit verify` reports a gap instead of a
/// finding.
#[derive(Debug, clap::Args)]
pub(crate) struct Acknowledge {
    /// The URL that delivery was enabled with. The credential must be able to read and write.
    #[arg(long, value_name = "URL")]
    bucket: String,
    /// The cluster's audit keys, from `twinkeep audit public-key --all`. Can be repeated.
    #[arg(long, value_name = "FILE", required = true)]
    public_key: Vec<PathBuf>,
    /// Only in this instance's own trail, by id.
    #[arg(long, value_name = "ID")]
    instance: Option<InstanceId>,
    /// The id of a lost node. Can be repeated.
    #[arg(long, value_name = "ID", value_parser = node_id, required_unless_present = "all")]
    node: Vec<u64>,
    /// Every node that `audit verify` reports as lost.
    #[arg(long, conflicts_with = "node")]
    all: bool,
    /// Why the node is lost, in up to 256 characters. Every later verification prints it.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Do not ask for confirmation. Required without a terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    credential: Credential,
}

impl Acknowledge {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (keys, client) = (read_keys(&self.public_key)?, context.client()?);
        let bucket = self.credential.open(&self.bucket)?;
        let range = Range { instance: self.instance, ..Range::default() };
        let report = Box::pin(twinkeep_delivery::verify(&bucket, &keys, range))
            .await
            .context("cannot read the bucket")?;
        ensure!(
            !report.trails.is_empty(),
            "no valid manifest was found; check --bucket, --public-key and --instance"
        );
        let resolved: usize = report.lost_nodes.iter().map(|lost| 1 + lost.unverified.len()).sum();
        let others = report.findings.len().saturating_sub(resolved);
        if others > 0 {
            eprintln!(
                "twinkeep: warning: {others} other findings will remain; review them first with \
                 `twinkeep audit verify`"
            );
        }
        let selected = select(report.lost_nodes, &self.node)?;
        for lost in &selected {
            eprintln!("twinkeep: {}", plain(&describe(lost)));
            if !lost.unverified.is_empty() {
                eprintln!(
                    "twinkeep: warning: {} objects of node {} have no manifest and will stay \
                     unverified. It died while uploading, or its newest manifest was deleted",
                    lost.unverified.len(),
                    lost.node
                );
            }
        }
        ensure!(
            selected.is_empty()
                || self.yes
                || (is_interactive() && confirm_on_terminal("Acknowledge these losses?")?),
            Usage("nothing was acknowledged: add `--yes` to confirm".to_owned())
        );

        let (mut acknowledged, mut failed) = (Vec::new(), 0_usize);
        let mut first_error = None;
        // One node that is still a member must not hold up the others.
        for lost in selected {
            let store = async {
                let document = sign(&client, &lost, &self.reason, &keys).await?;
                let stored = store_acknowledgement(&bucket, &document).await;
                stored.context("cannot write to the bucket")
            };
            let outcome = Box::pin(store).await;
            match outcome {
                Ok(object) => acknowledged.push(Stored { lost, object }),
                Err(error) => {
                    failed += 1;
                    first_error.get_or_insert((lost, error));
                }
            }
        }
        let Some((lost, error)) = first_error else {
            return show(context.format(), &Acknowledged { acknowledged });
        };
        Err(error.context(format!(
            "acknowledged {} of {} losses; the first failure is node {} of {}",
            acknowledged.len(),
            acknowledged.len() + failed,
            lost.node,
            lost.scope
        )))
    }
}

/// Returns the lost nodes with these ids; all of them if there are no ids.
fn select(mut lost: Vec<LostNode>, ids: &[u64]) -> Result<Vec<LostNode>, Usage> {
    if let Some(id) = ids.iter().find(|id| lost.iter().all(|one| one.node != **id)) {
        return Err(Usage(format!(
            "--node: node {id} is not lost in this bucket, or is acknowledged already. A node \
             that is down counts as lost after `twinkeep cluster remove` and `twinkeep audit \
             flush`"
        )));
    }
    lost.retain(|one| ids.is_empty() || ids.contains(&one.node));
    Ok(lost)
}

fn describe(lost: &LostNode) -> String {
    let LostNode { scope, destination, node, last_number, .. } = lost;
    let restore = lost.restore.as_ref().map(|id| format!(", restore {id}")).unwrap_or_default();
    let whose = format!("{scope}, {destination}{restore}, node {node}");
    match last_number {
        0 => format!(
            "warning: {whose} has no manifests. If it ever delivered any, they were deleted: \
             recover them first"
        ),
        _ => format!("{whose} ends with manifest {last_number} at {}", time(lost.last_end_unix_ms)),
    }
}

/// Requests the cluster's signature, and checks that verification will accept the document.
async fn sign(
    client: &Client,
    lost: &LostNode,
    reason: &str,
    keys: &[PublicKey],
) -> anyhow::Result<Vec<u8>> {
    let whole_cluster = lost.scope.parse::<ClusterId>().is_ok();
    let request = v1::AcknowledgeLostNodeRequest {
        instance_id: if whole_cluster { String::new() } else { lost.scope.clone() },
        whole_cluster,
        destination_id: lost.destination.clone(),
        restore_id: lost.restore.clone().unwrap_or_default(),
        node_id: lost.node,
        last_number: lost.last_number,
        last_sha256: lost.last_sha256.clone(),
        last_end_unix_ms: lost.last_end_unix_ms,
        unverified: lost.unverified.clone(),
        reason: reason.to_owned(),
        ..Default::default()
    };
    let document = client.acknowledge_lost_node(request).await?.document.to_vec();
    let (signed, key) = signed::open::<Acknowledgement>(&document)
        .context("the cluster returned an invalid acknowledgement")?;
    ensure!(
        keys.contains(&key),
        "the cluster signs with a key that is not in --public-key; check the context, or see \
         `twinkeep audit public-key --all`"
    );
    ensure!(signed.lost == *lost, "the trail belongs to another cluster; check the context");
    Ok(document)
}

#[derive(Debug, Serialize)]
struct Stored {
    #[serde(flatten)]
    lost: LostNode,
    object: String,
}

#[derive(Debug, Serialize)]
struct Acknowledged {
    acknowledged: Vec<Stored>,
}

impl Show for Acknowledged {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.acknowledged.is_empty() {
            return writeln!(out, "no lost node needs an acknowledgement");
        }
        self.acknowledged.iter().try_for_each(|Stored { lost, object }| {
            writeln!(out, "acknowledged node {}: {object}", lost.node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lost_nodes_can_be_selected() {
        let lost = |node| LostNode {
            scope: String::new(),
            destination: String::new(),
            restore: None,
            node,
            last_number: 0,
            last_sha256: String::new(),
            last_end_unix_ms: 0,
            unverified: Vec::new(),
        };
        let all = vec![lost(1), lost(2), lost(1)];
        assert_eq!(select(all.clone(), &[]).unwrap(), all);
        assert_eq!(select(all.clone(), &[1]).unwrap(), [lost(1), lost(1)]);
        assert!(select(all, &[1, 3]).unwrap_err().0.contains("node 3 is not lost"));
    }
}
