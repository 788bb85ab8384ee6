//! `twinkeep cluster raise-version`: the last step of an upgrade.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_proto::local::v1::MigrateClusterRequest;
use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;

use crate::context::Context;
use crate::system::admin_socket;
use crate::ui::exit::Usage;
use crate::ui::output::{Show, plain, show};

/// Raises the version.
#[derive(Debug, clap::Args)]
pub(crate) struct RaiseVersion {
    /// The target version. Default: the newest version that the nodes support.
    #[arg(default_value_t = 0, hide_default_value = true)]
    to: u32,
    /// Migrate a cluster whose version is too old to serve callers, through this socket of an
    /// unsealed data node: `admin.sock` in its data directory.
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    socket: Option<PathBuf>,
    /// Required if the cluster has no audit retention yet. `default` deletes each node's oldest
    /// audit records beyond 4 GiB, and `unlimited` keeps them all.
    #[arg(long, value_name = "CHOICE", value_parser = ["default", "unlimited"])]
    audit_retention: Option<String>,
    /// Confirm that the cluster can never be rolled back to the previous release.
    #[arg(long)]
    yes: bool,
}

impl RaiseVersion {
    /// Runs the command.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let raised = match &self.socket {
            Some(socket) => self.migrate(socket).await?,
            None => self.raise(&context.client()?).await?,
        };
        show(context.format(), &raised)
    }

    async fn raise(&self, client: &Client) -> anyhow::Result<Raised> {
        match client.list_access_changes(v1::ListAccessChangesRequest::default()).await {
            Ok(preview) => self.confirm(&preview.notes, preview.needs_audit_retention)?,
            // A policy can deny the list to a caller that may raise the version.
            Err(error @ twinkeep_client::Error::Denied(_)) => {
                self.confirm(&[format!("cannot list the changes: {error}")], false)?;
            }
            Err(error) => return Err(error.into()),
        }
        let request = v1::RaiseClusterVersionRequest {
            to: self.to,
            limit_audit_logs: self.limit_audit_logs(),
            ..Default::default()
        };
        let response = client.raise_cluster_version(request).await?;
        Ok(Raised { from: response.from, to: response.to })
    }

    async fn migrate(&self, socket: &Path) -> anyhow::Result<Raised> {
        let node = LocalServiceClient::new(admin_socket::connect(socket).await?);
        let call = async |dry_run| {
            let request =
                MigrateClusterRequest { dry_run, limit_audit_logs: self.limit_audit_logs() };
            match node.clone().migrate_cluster(request).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    anyhow::bail!("this node does not run this release; upgrade and restart it")
                }
                Err(status) => anyhow::bail!("{}", plain(status.message())),
            }
        };
        let preview = call(true).await?;
        self.confirm(&preview.notes, preview.needs_audit_retention)?;
        let response = call(false).await?;
        Ok(Raised { from: response.from, to: response.to })
    }

    fn limit_audit_logs(&self) -> Option<bool> {
        self.audit_retention.as_deref().map(|choice| choice == "default")
    }

    /// Prints what changes, and fails unless the flags confirm it.
    fn confirm(&self, notes: &[String], needs_audit_retention: bool) -> Result<(), Usage> {
        for note in notes {
            eprintln!("twinkeep: warning: {}", plain(note));
        }
        let mut missing = Vec::new();
        if needs_audit_retention && self.audit_retention.is_none() {
            missing.push(
                "the cluster has no audit retention: add `--audit-retention default` to delete \
                 each node's oldest audit records beyond 4 GiB, or `--audit-retention unlimited` \
                 to keep them all",
            );
        }
        if !self.yes {
            missing.push(
                "the previous release can never run in this cluster again, or restore snapshots \
                 saved from now on: add `--yes`",
            );
        }
        if missing.is_empty() { Ok(()) } else { Err(Usage(missing.join("; "))) }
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
