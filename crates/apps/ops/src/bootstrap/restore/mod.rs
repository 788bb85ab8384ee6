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

pub(super) mod backup;
pub(super) mod callers;
pub(super) mod first_node;
mod flags;
pub(super) mod later_writes;
pub(super) mod network;
mod report;
pub(super) mod unseal;

use twinkeep_cli_base::ui::error::Usage;
use twinkeep_delivery::{Access, BucketUrl};

pub(super) use self::first_node::responding;
pub(super) use self::flags::Keys;
pub use self::flags::RestoreFlags;
pub(super) use self::report::{Outcome, Restored, Waiting};
use super::Bootstrap;
use super::output_dir::OutputDir;

/// The folder of the restore's temporary admin, if setup replaces that admin.
pub(super) const TEMPORARY_ADMIN: &str = "restore-admin";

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
}

/// Fails if an old node has written to the backup since the restore, and says that a run which
/// continues an earlier one does not read the backup.
pub(super) async fn check_not_outdated(
    out: &OutputDir,
    source: &Access,
    was_restored: bool,
) -> anyhow::Result<()> {
    Box::pin(later_writes::check(out, || Ok(source.clone()))).await?;
    if out.files()?.is_restored() {
        say!("an earlier run has completed this restore; the backup is not read again");
    } else if was_restored {
        say!("an earlier run has restored the first node; the backup is not read again");
    }
    Ok(())
}
