//! `twinkeepd recover-undo`: restores the previous incarnation on a survivor that was to rejoin
//! empty, if the next incarnation will never start.
//!
//! Between the two halves of a recovery, the node that provides the state may fail, or the zone
//! that was presumed lost may come back. The other survivors' `ended-<n>/` folders then hold the
//! newest copy.

use std::path::PathBuf;

use anyhow::{bail, ensure};

use super::recover::{former_identity, read_order};
use crate::config::Config;
use crate::identity::DataDir;
use crate::incarnations::{RECOVERY_PASS, RecoveryMarker, RecoveryProgress};

/// Arguments of `recover-undo`: the order to undo, and a confirmation.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverUndo {
    /// The node's configuration file.
    #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order that was applied here.
    order: PathBuf,
    /// Confirm that this order will never be used to start the next incarnation.
    #[arg(long)]
    yes: bool,
}

impl RecoverUndo {
    /// Moves the files back.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let config = Config::load(&self.config)?;
        let data = DataDir::open(&config.node.data_dir)?;
        let _lock = data.lock()?;
        let file = read_order(&self.order)?;
        let order = file.order();
        let folder = config.node.data_dir.display();
        let Some(ended) = RecoveryMarker::read(&data)?.filter(|ended| ended.is_for_order(order))
        else {
            bail!("this order was not applied in {folder}");
        };
        let has_joined = match data.has_identity() {
            true => {
                data.identity()?.is_some_and(|own| ended.is_superseded_by(&own).unwrap_or(true))
            }
            false => ended.state == RecoveryProgress::Empty && data.path(RECOVERY_PASS).exists(),
        };
        ensure!(
            !has_joined
                && matches!(ended.state, RecoveryProgress::Moving | RecoveryProgress::Empty),
            "the cluster's next incarnation has started, and {folder} belongs to it or was \
             excluded from it"
        );
        let Some(former) = former_identity(&data, &ended)? else {
            bail!("{folder} contains no cluster node");
        };
        let (node, first) = (former.node()?, order.survivors[0].former);
        ensure!(
            node != first,
            "node {node} provides the state: run `twinkeep recover apply` again with the same \
             order to finish the recovery"
        );
        ensure!(
            self.yes,
            "if node {first} has started the next incarnation, or later does so with this order, \
             two clusters will run (split brain). Repeat the command with --yes only if that \
             node's disk is destroyed, or if the order and all receipts are discarded and that \
             node was restarted unchanged"
        );
        ended.undo(&data)?;
        println!(
            "node {node} is restored to incarnation {}. Discard the order and the receipts, start \
             the node, and plan again if quorum is still lost",
            order.ends
        );
        Ok(())
    }
}
