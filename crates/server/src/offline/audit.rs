//! `twinkeepd audit-verify`: checks a node's audit log from its files alone.

use std::path::PathBuf;

use anyhow::Context;
use twinkeep_audit::Head;
use twinkeep_audit::signed::PublicKey;
use twinkeep_files::text::plain;

/// Checks the audit log in a folder.
#[derive(Debug, clap::Args)]
pub(crate) struct AuditVerify {
    /// The `audit` directory in the node's data directory, or a copy of it.
    folder: PathBuf,
    /// The head printed by an earlier report. The log must still contain it, which detects
    /// truncation.
    #[arg(long)]
    head: Option<Head>,
    /// The cluster's audit keys, from `twinkeep audit public-key --all`. A pruning marker must be
    /// signed by one of them. Can be repeated.
    #[arg(long, value_name = "FILE")]
    public_key: Vec<PathBuf>,
}

impl AuditVerify {
    /// Checks the log and prints what is wrong with it.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let mut keys = Vec::new();
        for path in &self.public_key {
            let text = twinkeep_files::input::text(path).context("--public-key")?;
            keys.extend(PublicKey::all(&text).context("--public-key")?);
        }
        let report =
            twinkeep_audit::verify_signed(&self.folder, self.head, &keys).with_context(|| {
                format!("{} cannot be checked", plain(&self.folder.to_string_lossy()))
            })?;
        println!("{report}");
        anyhow::ensure!(report.is_intact(), "the audit log is not intact");
        Ok(())
    }
}
