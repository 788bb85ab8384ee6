//! `twinkeepd audit-verify`: checks a node's audit log from its files alone.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::Context;
use twinkeep_audit::Head;
use twinkeep_pki::text::plain;

/// Checks the audit log in a folder.
#[derive(Debug, clap::Args)]
pub(crate) struct AuditVerify {
    /// The `audit` directory in the node's data directory, or a copy of it.
    folder: PathBuf,
    /// The head printed by an earlier report. The log must still contain it, which detects
    /// truncation.
    #[arg(long)]
    head: Option<Head>,
}

impl AuditVerify {
    /// Checks the log and prints what is wrong with it.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let report = twinkeep_audit::verify(&self.folder, self.head).with_context(|| {
            format!("{} cannot be checked", plain(&self.folder.to_string_lossy()))
        })?;
        crate::program::unless_closed(writeln!(io::stdout(), "{report}"))?;
        anyhow::ensure!(report.is_intact(), "the audit log is not intact");
        Ok(())
    }
}
