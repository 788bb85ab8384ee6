//! The arguments of `twinkeep cluster rotate-ca`.

use std::path::PathBuf;

use twinkeep_client::Client;
use twinkeep_ops::ca::RotateCa as Step;

use crate::context::Context;
use crate::ui::parse::ca_lifetime_days;

/// The steps of a CA rotation. Repeating a step changes nothing.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum RotateCa {
    /// Create and trust new CAs, and write a CA file with the old and the new endpoint root.
    Start {
        /// Where to write the CA file. Give it to every client before the switch.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The lifetime of the new CAs, 400 to 7300 days.
        #[arg(long = "ttl", value_name = "DURATION")]
        #[arg(default_value = "3650d", value_parser = ca_lifetime_days)]
        lifetime_days: u32,
    },
    /// Issue certificates from the new CAs. Nodes replace theirs; callers must then renew.
    Switch {
        /// Issue from the old CAs again.
        #[arg(long)]
        back: bool,
        /// Skip the checks that this context's root file and all reachable nodes have the CAs.
        #[arg(long)]
        force: bool,
    },
    /// Show the CAs, each data node's endpoint certificate, and the callers that must still renew.
    Status {
        /// Also write the current CA file.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Stop trusting the old CAs, after the switch. This is irreversible.
    Retire(Ending),
    /// Stop trusting the new CAs, before the switch or after `switch --back`.
    Cancel(Ending),
}

/// The options of the steps that end a rotation.
#[derive(Debug, clap::Args)]
pub(crate) struct Ending {
    /// Continue although callers or nodes still depend on those CAs, or a data node is unreachable.
    #[arg(long)]
    force: bool,
    /// Also write the CA file with the remaining endpoint root.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl RotateCa {
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let step = match self {
            Self::Start { out, lifetime_days } => Step::Start { out, lifetime_days },
            Self::Switch { back, force } => Step::Switch { back, force },
            Self::Status { out } => Step::Status { out },
            Self::Retire(Ending { force, out }) => Step::Retire { force, out },
            Self::Cancel(Ending { force, out }) => Step::Cancel { force, out },
        };
        step.run(context, client).await
    }
}
