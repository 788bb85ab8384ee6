//! `twinkeep recover …`: starts a new incarnation of a cluster after permanent quorum loss.
//!
//! [`plan`] surveys the surviving nodes and writes the order. Operators approve it (`twinkeep
//! operator approve`), and `twinkeepd` applies it offline on each survivor.

mod admin;
mod keep_serving;
mod plan;

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use twinkeep_files::input;
use twinkeep_proto::local::v1::GoAloneRequest;
use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;

use crate::commands::offline::{Decrypt, VerifyBundle};
use crate::context::Context;
use crate::system::admin_socket;
use crate::system::programs::twinkeepd;
use crate::ui::outcome::Outcome;
use crate::ui::output::said;

/// Recovers a cluster after permanent quorum loss, or admin access after losing every admin
/// certificate.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Recover {
    /// Show which data is kept or may be lost if a zone continues alone, and create the recovery
    /// order for operators to approve.
    Plan(plan::Plan),
    /// Apply an approved recovery order to a stopped surviving node, ending its current
    /// incarnation. Run it first on the nodes that rejoin empty, and last on the node that provides
    /// the state.
    Apply(Apply),
    /// Restore the previous incarnation on a node that was to rejoin empty, if the recovery is
    /// abandoned.
    Undo(Undo),
    /// Let a restarted node use keys and participate without peer confirmation that no recovery or
    /// disk rollback occurred.
    Override(Override),
    /// Keep using keys on a node that has lost its quorum, beyond their grace period. Run it on
    /// each surviving data node.
    KeepServing(keep_serving::KeepServing),
    /// List the changes in a lost node's log that the recovered cluster lacks, as JSON lines.
    Export(Export),
    /// Create an order to recover admin access when no administrator certificate is left. Run it on
    /// a data node.
    AdminOrder(admin::Order),
    /// Issue an administrator certificate from an approved order. Run it on a data node.
    Admin(admin::Apply),
    /// Check that a recovery bundle can recover the cluster. Changes nothing.
    VerifyBundle(VerifyBundle),
    /// Write an operator key or a share from `setup` or `cluster bootstrap` without its encryption,
    /// for the person who takes it over.
    Decrypt(Decrypt),
}

/// By which order, and approved by whom.
#[derive(Debug, clap::Args)]
pub(crate) struct Apply {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE", default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order file from `twinkeep recover plan`.
    order: PathBuf,
    /// An approval from `twinkeep operator approve`, or a file with one per line. Repeat until the
    /// approval threshold is met.
    #[arg(long = "approval", value_name = "FILE|TEXT", required = true)]
    approvals: Vec<String>,
    /// The receipt that this command printed on another surviving node, or a file containing it.
    /// The node that provides the state needs all receipts.
    #[arg(long = "receipt", value_name = "FILE|NODE:DIGITS")]
    receipts: Vec<String>,
    /// File with the passphrase or an unseal share, on the node that provides the state. Default:
    /// the file in the node's configuration.
    #[arg(long = "unseal-from", value_name = "FILE")]
    unseal_from: Vec<PathBuf>,
    /// Directory for the join passes of the nodes that rejoin empty.
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    out: PathBuf,
}

/// The node's configuration, the recovery order, and the confirmation.
#[derive(Debug, clap::Args)]
pub(crate) struct Undo {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE", default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order that was applied on the node.
    order: PathBuf,
    /// Confirm that this order will never be used to start the next incarnation. Otherwise two
    /// clusters would run (split brain).
    #[arg(long)]
    yes: bool,
}

/// The node and the confirmation.
#[derive(Debug, clap::Args)]
pub(crate) struct Override {
    /// The node's socket: `admin.sock` in its data directory.
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// Confirm that the cluster was not recovered without this node and that its disk was not
    /// rolled back. Otherwise two clusters would run (split brain), or disabled keys could be used.
    #[arg(long)]
    yes: bool,
}

/// The node, and the recovery order that dropped it.
#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// The lost node's configuration file.
    #[arg(long, value_name = "FILE", default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order that was used to recover the cluster.
    order: PathBuf,
}

impl Recover {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        match self {
            Self::Plan(plan) => plan.run(context).await.map(|()| Outcome::Done),
            Self::AdminOrder(order) => order.run(context.format()).await.map(|()| Outcome::Done),
            Self::Admin(apply) => apply.run(context.format()).await.map(|()| Outcome::Done),
            Self::VerifyBundle(verify) => verify.run(context.format()),
            Self::Decrypt(file) => file.run(context.format()).map(|()| Outcome::Done),
            Self::Apply(apply) => apply.run(context),
            Self::Undo(undo) => {
                let mut arguments: Vec<OsString> = vec!["recover-undo".into()];
                arguments.extend(["--config".into(), undo.config.into(), undo.order.into()]);
                arguments.extend(undo.yes.then(|| "--yes".into()));
                twinkeepd(context.format(), "undone", arguments)
            }
            Self::Override(asked) => asked.run(context).await.map(|()| Outcome::Done),
            Self::KeepServing(asked) => asked.run(context).await.map(|()| Outcome::Done),
            Self::Export(export) => {
                let mut arguments: Vec<OsString> = vec!["recover-export".into()];
                arguments.extend(["--config".into(), export.config.into(), export.order.into()]);
                twinkeepd(context.format(), "changes", arguments)
            }
        }
    }
}

impl Apply {
    fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let mut arguments: Vec<OsString> = vec!["recover-apply".into()];
        arguments.extend(["--config".into(), self.config.into(), self.order.into()]);
        for argument in &self.approvals {
            for approval in crate::commands::cluster::admission::approvals_of(argument)? {
                arguments.extend(["--approval".into(), approval.to_string().into()]);
            }
        }
        for receipt in self.receipts {
            arguments.extend(["--receipt".into(), receipt_of(&receipt)?.into()]);
        }
        for file in self.unseal_from {
            arguments.extend(["--unseal-from".into(), file.into()]);
        }
        arguments.extend(["--out".into(), self.out.into()]);
        twinkeepd(context.format(), "applied", arguments)
    }
}

/// Reads an argument: a receipt itself, or a file with one.
fn receipt_of(argument: &str) -> anyhow::Result<String> {
    // A file goes first: `node:digits` could be any text, and what is none is refused where it is
    // compared.
    let text = match input::text(argument) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound && argument.contains(':') => {
            argument.to_owned()
        }
        Err(error) => {
            return Err(error).with_context(|| {
                format!("`{argument}` is neither a receipt nor a readable receipt file")
            });
        }
    };
    Ok(text.trim().to_owned())
}

impl Override {
    async fn run(self, context: &Context) -> anyhow::Result<()> {
        if !self.yes {
            bail!(
                "if the cluster was recovered without this node, two clusters would run (split \
                 brain), and if its disk was rolled back, it would use keys that have since been \
                 disabled; rule out both, then run `twinkeep recover override --socket {} --yes`",
                self.socket.display()
            );
        }
        let channel = admin_socket::connect(&self.socket).await?;
        let response = LocalServiceClient::new(channel).go_alone(GoAloneRequest {}).await;
        let response = response.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        said(
            context.format(),
            match response.into_inner().took_part {
                true => "the node is already participating; nothing was changed",
                false => {
                    "until its next restart, the node participates as soon as a quorum responds; \
                     to use keys without one, run `twinkeep recover keep-serving`"
                }
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_comes_as_text_or_in_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a2.receipt");
        std::fs::write(&path, "2:0123456789abcdef\n").unwrap();
        assert_eq!(receipt_of(path.to_str().unwrap()).unwrap(), "2:0123456789abcdef");
        assert_eq!(receipt_of("2:0123456789abcdef").unwrap(), "2:0123456789abcdef");
        let refused = receipt_of("a3.receipt").unwrap_err().to_string();
        assert!(refused.starts_with("`a3.receipt` is neither a receipt"), "{refused}");
    }
}
