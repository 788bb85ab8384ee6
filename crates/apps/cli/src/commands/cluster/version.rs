//! `twinkeep cluster raise-version`: the last step of an upgrade.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, show};

/// Raises the version.
#[derive(Debug, clap::Args)]
pub(crate) struct RaiseVersion {
    /// The target version. Default: the newest version that the nodes support.
    #[arg(default_value_t = 0, hide_default_value = true)]
    to: u32,
    /// Confirm that the cluster can never be rolled back to the previous release.
    #[arg(long)]
    yes: bool,
}

impl RaiseVersion {
    /// Runs the command.
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        if !self.yes {
            let why = "the previous release can never run in this cluster again, or restore \
                       snapshots saved from now on";
            return Err(Usage(format!("{why}: `twinkeep cluster raise-version --yes`")).into());
        }
        let request = v1::RaiseClusterVersionRequest { to: self.to, ..Default::default() };
        let response = client.raise_cluster_version(request).await?;
        show(format, &Raised { from: response.from, to: response.to })
    }
}

#[derive(Debug, Serialize)]
struct Raised {
    from: u32,
    to: u32,
}

impl Show for Raised {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { from, to } = self;
        match from == to {
            true => writeln!(out, "the cluster is already at version {to}"),
            false => {
                writeln!(out, "the cluster is now at version {to}, raised from version {from}")
            }
        }
    }
}
