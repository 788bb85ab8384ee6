//! `twinkeep cluster raise-version`: the last step of an upgrade.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::record::ClusterVersion;

use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, plain, show};

/// Raises the version.
#[derive(Debug, clap::Args)]
pub(crate) struct RaiseVersion {
    /// The target version. Default: the newest version that the nodes support.
    #[arg(default_value_t = 0, hide_default_value = true)]
    to: u32,
    /// Confirm that older releases can never run in this cluster again.
    #[arg(long)]
    yes: bool,
}

impl RaiseVersion {
    /// Runs the command.
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        if self.to == 0 || self.to >= ClusterVersion::ACCESS_RULES.0 {
            match access_changes(client).await {
                Ok(changes) => {
                    for change in &changes {
                        eprintln!(
                            "twinkeep: warning: {}\n  to keep its access: {}",
                            plain(&twinkeep_doctor::access_change(change)),
                            plain(&change.fix)
                        );
                    }
                }
                // An older node lacks the RPC, and raises the version only as far as it supports.
                Err(error) => eprintln!(
                    "twinkeep: warning: cannot list the callers whose access changes: {}",
                    plain(&error.to_string())
                ),
            }
        }
        if !self.yes {
            let why = "older releases can never run in this cluster again, or restore snapshots \
                       saved from now on";
            return Err(Usage(format!("{why}: `twinkeep cluster raise-version --yes`")).into());
        }
        let request = v1::RaiseClusterVersionRequest { to: self.to, ..Default::default() };
        let response = client.raise_cluster_version(request).await?;
        show(format, &Raised { from: response.from, to: response.to })
    }
}

/// Lists the callers whose access changes when the version is raised.
pub(super) async fn access_changes(client: &Client) -> anyhow::Result<Vec<v1::AccessChange>> {
    let (mut request, mut changes) = (v1::ListAccessChangesRequest::default(), Vec::new());
    loop {
        let page = client.list_access_changes(request.clone()).await?;
        changes.extend(page.changes);
        if page.next_page_token.is_empty() {
            return Ok(changes);
        }
        request.page_token = page.next_page_token;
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
