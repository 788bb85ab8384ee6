//! `twinkeepd recover-export`: lists the changes that an excluded node has and the recovered
//! cluster lacks.
//!
//! The excluded node's log either continues past the last entry that the order names, or diverges
//! before it. Every change from that point on is listed, as the node would have applied it. Secrets
//! in the changes are encrypted and are not shown.

use std::path::PathBuf;

use anyhow::bail;
use serde::Serialize;
use twinkeep_raft::recovery::LostEntry;

use super::recover::{former, read_order};
use crate::config::Config;
use crate::identity::DataDir;

/// Arguments of `recover-export`: the node, and the order that excluded it.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverExport {
    /// The lost node's configuration file.
    #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order that was used to recover the cluster.
    order: PathBuf,
}

/// One change, printed as a line of JSON.
#[derive(Serialize)]
struct Line {
    /// The log index.
    index: u64,
    /// The term of the leader that wrote it.
    term: u64,
    /// The caller that requested the change; absent for the cluster's own changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<String>,
    /// The kind of change.
    change: String,
    /// The resource that it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    of: Option<String>,
    /// True if the node knew the entry to be committed; null if it did not know yet. In both cases
    /// the change may have been acknowledged to the caller.
    committed: Option<bool>,
}

impl RecoverExport {
    /// Prints the changes.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let config = Config::load(&self.config)?;
        let data = DataDir::open(&config.node.data_dir)?;
        let Some(identity) = data.identity()? else {
            bail!("{} contains no cluster node", config.node.data_dir.display());
        };
        let file = read_order(&self.order)?;
        let order = file.order();
        if (order.cluster, order.ends) != (identity.cluster()?, identity.incarnation()?) {
            bail!("the order is for another cluster or another incarnation");
        }
        let former = former(&data, &identity)?;
        let changes = former.lost_entries(&order.last)?;
        let mut count = 0;
        for LostEntry { at, committed, proposals } in changes {
            for proposal in proposals {
                let (change, of) = proposal.command.summary();
                let actor = proposal.actor.map(|actor| actor.to_string());
                let (index, term, committed) = (at.index, at.term, committed.then_some(true));
                let line = Line { index, term, actor, change: change.to_owned(), of, committed };
                println!("{}", serde_json::to_string(&line)?);
                count += 1;
            }
        }
        eprintln!(
            "{count} changes in the log of node {} are not in the recovered cluster: those after \
             entry {} of term {}",
            identity.node()?,
            order.last.index,
            order.last.term
        );
        Ok(())
    }
}
