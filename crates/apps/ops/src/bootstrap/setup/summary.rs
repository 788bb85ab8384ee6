//! The result of setup, and what its user must do next.

use std::io::{self, Write};
use std::path::PathBuf;

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, plain, shown};

use super::super::restore::Restored;
use super::CLUSTER_FILE;
use super::console::PORT;
use super::first_use::CONTEXT;
use super::renewal::Certificate;

#[derive(Serialize)]
pub(super) struct Summary {
    pub(super) cluster_id: String,
    pub(super) endpoint: String,
    pub(super) nodes: usize,
    /// Absent if an earlier run created it.
    pub(super) key: Option<&'static str>,
    pub(super) backup: String,
    pub(super) certificates: Vec<Certificate>,
    pub(super) context_file: PathBuf,
    pub(super) directory: PathBuf,
    /// Absent once it has been moved away.
    pub(super) recovery_directory: Option<PathBuf>,
    /// Whether that directory has an operator key or a share that is not encrypted.
    pub(super) plain_recovery_files: bool,
    /// Whether that directory lacks the bundle of the current root key.
    pub(super) outdated_recovery_files: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restore: Option<Restored>,
    /// Whether systemd or a container runtime starts the node.
    pub(super) supervised: bool,
    pub(super) console_url: Option<String>,
}

impl Show for Summary {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\nCluster {} is ready at {}.", self.cluster_id, self.endpoint)?;
        writeln!(out, "  Context  {CONTEXT}, in {}", shown(&self.context_file))?;
        writeln!(out, "  Backup   {}", plain(&self.backup))?;
        for Certificate { caller, valid_until, .. } in &self.certificates {
            writeln!(out, "  {caller:<8} valid until {valid_until}, and renewed automatically")?;
        }
        match &self.console_url {
            Some(url) => writeln!(
                out,
                "  Console  {url}\n           The link works once; `twinkeep console link` prints \
                 another.\n           From another machine, first run `ssh -L \
                 {PORT}:127.0.0.1:{PORT} HOST`."
            )?,
            None => writeln!(out, "  Console  run `twinkeep console --port {PORT}`")?,
        }
        if let Some(key) = self.key {
            writeln!(
                out,
                "\nTry the first key:\n  echo hello | twinkeep encrypt --key {key} -o hello.enc\n  \
                 twinkeep decrypt hello.enc"
            )?;
        }
        self.duties(out)?;
        self.restore.iter().try_for_each(|restored| restored.table(out))
    }
}

impl Summary {
    fn duties(&self, out: &mut dyn Write) -> io::Result<()> {
        if let Some(recovery) = &self.recovery_directory
            && self.outdated_recovery_files
        {
            writeln!(
                out,
                "\nThe root key was rotated, so the bundle and shares in {} no longer restore the \
                 backup.\n  1. Put the rotation's bundle there as recovery-bundle-2 or similar, \
                 and replace the shares with the new ones.\n  2. Then store {} off this host, and \
                 delete its recovery directory here.",
                shown(recovery),
                shown(&self.directory)
            )?;
        } else if let Some(recovery) = &self.recovery_directory {
            let state = match self.plain_recovery_files {
                true => {
                    "Its operator keys and shares are not encrypted, and unlock every key; setup \
                     with --recovery-public-key encrypts them."
                }
                false => "It is encrypted; keep the passphrase or private key apart from it.",
            };
            writeln!(
                out,
                "\nBefore you store real data:\n  1. Copy {} to a safe place off this host. No \
                 backup can be restored without it.\n  2. Delete {} here. {state}",
                shown(&self.directory),
                shown(recovery)
            )?;
        }
        if self.backup.starts_with("file:") {
            writeln!(
                out,
                "\nUnless the backup's directory is a network mount, it is lost with this \
                 host.\nCopy it elsewhere regularly, or run setup again with --backup and a \
                 bucket's URL."
            )?;
        }
        if !self.supervised {
            writeln!(
                out,
                "\nsystemd does not manage this node. After a reboot or a crash, run setup again \
                 to start it."
            )?;
        }
        if self.nodes == 1 {
            writeln!(
                out,
                "\nOne node does not survive the loss of its host: calls fail until it is back or \
                 restored.\nTo add nodes, edit {}; see docs/operations/grow.md.",
                shown(&self.directory.join(CLUSTER_FILE))
            )?;
        }
        Ok(())
    }
}
