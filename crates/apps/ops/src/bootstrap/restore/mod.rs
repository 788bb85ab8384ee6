//! `twinkeep cluster bootstrap --restore`: starts the first node from a backup instead of
//! initializing it, bootstraps the others, and resumes the backup.
//!
//! | module         | job                                                        |
//! |----------------|------------------------------------------------------------|
//! | `flags`        | the options, and the operators' keys and shares            |
//! | `first_node`   | restores the first node, and watches for the old nodes     |
//! | `later_writes` | notices that the backup has grown since the restore        |
//! | `unseal`       | starts and unseals the restored nodes                      |
//! | `callers`      | issues the certificates that replace the saved ones        |
//! | `network`      | checks that the restored network has the new ranges        |
//! | `backup`       | resumes the backup                                         |
//! | `report`       | the checklist, and who must act if the restore has to wait |
//!
//! The output directory has the file `restoring` until the last step has succeeded.

mod backup;
mod callers;
mod first_node;
mod flags;
pub(super) mod later_writes;
mod network;
mod report;
mod unseal;

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_client::Error;
use twinkeep_delivery::{Access, BucketUrl};

pub(super) use self::first_node::responding;
pub(super) use self::flags::Keys;
pub use self::flags::RestoreFlags;
pub(super) use self::report::{Outcome, Restored, Waiting};
use super::cluster_file::ClusterFile;
use super::output_dir::OutputDir;
use super::{ADMIN, Bootstrap, OPS, endpoint, prepare};
use crate::context::{Context, shell_word};

/// The folder of the restore's temporary admin, if setup replaces that admin.
const TEMPORARY_ADMIN: &str = "restore-admin";

impl Bootstrap {
    /// Returns the backup of `--restore`. Only a run with the operators' keys needs a credential.
    pub(super) fn source(&self, location: &str) -> anyhow::Result<Access> {
        let url = match location.starts_with('/') {
            true => BucketUrl::Directory(location.into()).to_string(),
            false => location.to_owned(),
        };
        url.parse::<BucketUrl>().map_err(|error| Usage(format!("--restore: {error}")))?;
        match self.restore.identities.is_empty() {
            true => self.credential.clone().read(&url),
            false => self.credential.clone().access(&url),
        }
    }

    /// Performs the remaining steps of a restore, up to the next one that needs other people.
    pub(super) async fn restore(
        &self,
        context: &dyn Context,
        cluster: &ClusterFile,
        out: &OutputDir,
        source: &Access,
    ) -> anyhow::Result<Outcome> {
        let error = match Box::pin(self.restore_steps(context, cluster, out, source)).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        let call = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
        if let Some(id) = call.and_then(Error::approval_id) {
            let admin = out.caller(self.first_admin()).path("toml");
            let admin = shell_word(&admin.to_string_lossy());
            return Ok(Outcome::Waiting(Waiting::approvers(id, &admin)));
        }
        error.downcast().map(Outcome::Waiting)
    }

    async fn restore_steps(
        &self,
        context: &dyn Context,
        cluster: &ClusterFile,
        out: &OutputDir,
        source: &Access,
    ) -> anyhow::Result<Outcome> {
        let marker = out.path(OutputDir::RESTORING);
        if is_finished(out, &self.restore, source).await? {
            let report = Box::pin(self.advance(context, cluster, out)).await?;
            return Ok(Outcome::new(report, Restored::read(out, self.is_setup)?));
        }
        ensure!(
            marker.exists() || !out.path(OutputDir::CLUSTER_ID).exists(),
            Usage(format!(
                "--out: {out} is from before the restore; choose a new directory, such as \
                 --out restored"
            ))
        );
        out.write(&marker, "")?;
        let wait = Duration::from_secs(self.wait);
        let mut nodes = prepare::prepare(cluster, out).await?;
        let was_restored = nodes.iter().any(|node| node.in_cluster);
        first_node::restore(&mut nodes, out, &self.restore, source, self.first_admin()).await?;
        self.restore.check_unchanged(out, &source.url)?;
        first_node::check_old_nodes(&nodes, out, &self.restore.reused_addresses).await?;
        Box::pin(later_writes::check(out, || Ok(source.clone()))).await?;
        if was_restored {
            say!("an earlier run has restored the first node; the backup is not read again");
        }

        let joined = || nodes.iter().filter(|node| node.in_cluster && node.host.node.is_data());
        let client = |caller: &str| {
            let (files, endpoints) = (out.caller(caller), joined().map(endpoint).collect());
            let data = nodes.iter().filter(|node| node.host.node.is_data());
            files.write_context(data.map(endpoint).collect())?;
            anyhow::Ok(context.with_approval_wait(files.client(endpoints)?))
        };
        let has_admin = out.caller(ADMIN).path("pem").exists();
        let admin = client(if has_admin { ADMIN } else { self.first_admin() })?;
        for node in joined() {
            unseal::unseal(&admin, node, &self.restore, wait).await?;
        }
        callers::issue_missing(&admin, out).await?;

        let report = Box::pin(self.advance(context, cluster, out)).await?;
        if report.complete {
            Box::pin(backup::resume(&client(OPS)?, source, wait)).await?;
            network::note_missing_ranges(&client(OPS)?, cluster, out).await?;
            callers::retire(&client(ADMIN)?, &out.caller(TEMPORARY_ADMIN)).await?;
            fs::remove_file(marker)?;
        }
        Ok(Outcome::new(report, Restored::read(out, self.is_setup)?))
    }

    /// Names the folder of the admin that the restore creates.
    fn first_admin(&self) -> &'static str {
        if self.is_setup { TEMPORARY_ADMIN } else { ADMIN }
    }
}

/// Tells whether an earlier run has completed this restore, and says so.
pub(super) async fn is_finished(
    out: &OutputDir,
    flags: &RestoreFlags,
    source: &Access,
) -> anyhow::Result<bool> {
    if out.path(OutputDir::RESTORING).exists() || !out.path(OutputDir::RESTORE_OPTIONS).exists() {
        return Ok(false);
    }
    flags.check_unchanged(out, &source.url)?;
    Box::pin(later_writes::check(out, || Ok(source.clone()))).await?;
    say!("an earlier run has completed this restore; the backup is not read again");
    Ok(true)
}
