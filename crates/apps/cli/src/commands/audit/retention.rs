//! `twinkeep audit retention`.

use std::io::{self, Write};

use anyhow::ensure;
use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::status::Unreachable;
use super::values::{self, duration};
use crate::context::Context;
use crate::ui::exit::Usage;
use crate::ui::output::size;
use crate::ui::output::{Show, columns, plain, show};

/// Show or set the limits on each node's audit log.
#[derive(Debug, clap::Args)]
pub(crate) struct Retention {
    /// Most disk space for each node's log, at least 4MiB, or `unlimited`.
    #[arg(long, value_name = "SIZE", value_parser = values::bytes_limit)]
    max_size: Option<u64>,
    /// Delete closed segments older than this, at least 1h, or `unlimited`.
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_limit)]
    max_age: Option<u64>,
    /// Confirm a lower limit. Nodes delete what is over it within seconds.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Default, Serialize)]
struct Limits {
    max_bytes: Option<u64>,
    max_age_s: Option<u64>,
    nodes: Vec<Node>,
    unreachable: Vec<Unreachable>,
}

#[derive(Debug, Serialize)]
struct Node {
    node_id: u64,
    log_bytes: u64,
}

impl Retention {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, describe) = (context.client()?, v1::DescribeAuditRequest::default);
        let mut limits = client.describe_audit(describe()).await?.retention;
        if self.max_size.or(self.max_age).is_some() {
            let before = limits.unwrap_or_default();
            let lowers = |new: Option<u64>, old: u64| {
                new.is_some_and(|new| new != 0 && (old == 0 || new < old))
            };
            let deletes =
                lowers(self.max_size, before.max_bytes) || lowers(self.max_age, before.max_age_s);
            ensure!(
                self.yes || !deletes,
                Usage(
                    "nodes permanently delete the records that are over a lower limit: add \
                     `--yes` to confirm"
                        .to_owned()
                )
            );
            let request = v1::SetAuditRetentionRequest {
                max_bytes: self.max_size,
                max_age_s: self.max_age,
                ..Default::default()
            };
            limits = client.set_audit_retention(request).await?.retention;
        }
        let (v1::AuditRetention { max_bytes, max_age_s }, limit) =
            (limits.unwrap_or_default(), |limit| Some(limit).filter(|limit| *limit != 0));
        let mut shown = Limits {
            max_bytes: limit(max_bytes),
            max_age_s: limit(max_age_s),
            ..Limits::default()
        };
        let sizes = client.at_every_node(|node: Client| async move {
            node.any_state().describe_audit(describe()).await
        });
        for (v1::Endpoint { node_id, .. }, response) in sizes.await? {
            match response {
                // Callers without a cluster-wide role cannot read this.
                Ok(response) => shown
                    .nodes
                    .extend(limit(response.log_bytes).map(|log_bytes| Node { node_id, log_bytes })),
                Err(error) => {
                    shown.unreachable.push(Unreachable { node_id, error: error.to_string() })
                }
            }
        }
        show(context.format(), &shown)
    }
}

impl Show for Limits {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let unlimited = || "unlimited".to_owned();
        writeln!(out, "max size  {}", self.max_bytes.map_or_else(unlimited, size))?;
        writeln!(out, "max age   {}", self.max_age_s.map_or_else(unlimited, duration))?;
        if !self.nodes.is_empty() {
            let rows: Vec<_> = self
                .nodes
                .iter()
                .map(|node| [node.node_id.to_string(), size(node.log_bytes)])
                .collect();
            writeln!(out)?;
            columns(out, ["NODE", "LOG SIZE"], &rows)?;
        }
        self.unreachable.iter().try_for_each(|node| {
            writeln!(out, "node {} did not respond: {}", node.node_id, plain(&node.error))
        })
    }
}
