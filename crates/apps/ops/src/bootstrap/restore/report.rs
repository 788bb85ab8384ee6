//! What a run of a restore prints: who must act next, or the checklist.

use std::io::{self, Write};
use std::path::PathBuf;

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, plain, shown};

use super::super::ADMIN;
use super::super::host::Host;
use super::super::output_dir::OutputDir;
use super::super::report::Report;
use crate::context::shell_word;

/// The file with the checklist's items that apply only to this restore, one per line.
const NOTES: &str = "restore-notes";

const CHECKLIST: [&str; 6] = [
    "Keep the old nodes off permanently. Point DNS and clients at the new addresses.",
    "The audit log is not in the backup. Before you wipe an old node, copy `audit` from its data \
     directory to your archive.",
    "If the addresses changed, move each instance that is enabled in a VPC with `twinkeep instance \
     enable --move`. Until `--via` gives a hardware instance the HSM of a new zone, it cannot fail \
     over to that zone.",
    "Reconnect each hardware instance with `twinkeep instance hsm reconnect`, and test the keys of \
     external instances.",
    "If audit records go to a bucket, acknowledge the lost nodes with `twinkeep audit \
     acknowledge`.",
    "Run `twinkeep doctor`. It lists the deletions that are held and the password rotations that \
     are paused.",
];

/// The items for a restore with these options.
const CONSEQUENCES: [(&str, &str); 3] = [
    (
        "--until",
        "With --until, later keys and secret values are lost, and roles and policies have their \
         earlier values. The report lists them.",
    ),
    (
        "--undo-trust-changes",
        "Earlier shares, CAs and operators may be valid again. Rotate them at once.",
    ),
    (
        "--new-cas",
        "The CAs are new. Give every client admin/endpoint-root.pem from the report's directory, \
         and issue each caller a new certificate.",
    ),
];

#[derive(Serialize)]
#[serde(untagged)]
pub(in super::super) enum Outcome {
    Waiting(Waiting),
    Bootstrapped {
        #[serde(flatten)]
        report: Box<Report>,
        /// Absent until the report is complete.
        restore: Option<Restored>,
    },
}

impl Outcome {
    pub(in super::super) fn new(report: Report, restored: Restored) -> Self {
        Self::Bootstrapped { restore: report.complete.then_some(restored), report: report.into() }
    }

    pub(in super::super) fn is_complete(&self) -> bool {
        matches!(self, Self::Bootstrapped { restore: Some(_), .. })
    }
}

impl Show for Outcome {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Waiting(waiting) => writeln!(out, "{}", waiting.message),
            Self::Bootstrapped { report, restore } => {
                report.table(out)?;
                restore.iter().try_for_each(|restored| restored.table(out))
            }
        }
    }
}

/// A step that only other people can take. It ends the run with exit code 7.
#[derive(Clone, Debug, Serialize)]
pub(in super::super) struct Waiting {
    complete: bool,
    /// `operators`, `shares` or `approvers`.
    restore_waits_for: &'static str,
    approval_id: Option<String>,
    message: String,
}

impl Waiting {
    fn new(restore_waits_for: &'static str, message: String) -> Self {
        Self { complete: false, restore_waits_for, approval_id: None, message }
    }

    pub(in super::super) fn operators(given: usize, needed: usize, absent: &[String]) -> Self {
        let message = format!(
            "Waiting for operators: {given} of {needed} keys for the recovery bundle were given; \
             none from {}.\nNothing was restored. Run this command again with an --identity FILE \
             for each operator.",
            absent.join(", ")
        );
        Self::new("operators", message)
    }

    pub(in super::super) fn shares(host: Host<'_>, progress: Option<String>) -> Self {
        let socket = format!("{}/admin.sock", host.node.expand(&host.cluster.hosts.data_dir));
        let message = format!(
            "Waiting for shares: {host} is restored, but sealed{}. On its host, each share holder \
             runs this command and enters their share:\n  twinkeep unseal --socket {}\nThen run \
             this command again. You can also give it shares with --share FILE.",
            progress.map(|text| format!(" ({})", plain(&text))).unwrap_or_default(),
            shell_word(&socket)
        );
        Self::new("shares", message)
    }

    pub(in super::super) fn approvers(id: &str, admin_context: &str) -> Self {
        let message = format!(
            "Waiting for approvers: the cluster has an approval rule. Each approver runs\n  \
             twinkeep approval approve {id} --key FILE\nAn approver without a valid credential \
             adds: --name NAME --config {admin_context}\nThen run this command again. With \
             --wait-for-approval, it keeps running through all approvals."
        );
        Self { approval_id: Some(id.to_owned()), ..Self::new("approvers", message) }
    }
}

/// A complete restore, and what only people can decide about it.
#[derive(Serialize)]
pub(in super::super) struct Restored {
    /// Absent if an interruption has lost the report.
    complete_until: Option<String>,
    report: PathBuf,
    checklist: Vec<String>,
}

impl Restored {
    /// Adds an item to the checklist, which a later run may print.
    pub(in super::super) fn note(out: &OutputDir, item: &str) -> anyhow::Result<()> {
        let notes = out.read(NOTES)?.unwrap_or_default();
        if notes.lines().any(|line| line == item) {
            return Ok(());
        }
        out.write(&out.path(NOTES), &format!("{notes}{item}\n"))
    }

    pub(in super::super) fn read(out: &OutputDir, is_setup: bool) -> anyhow::Result<Self> {
        let text = out.read(OutputDir::RESTORE_REPORT)?.unwrap_or_default();
        let rest = text.lines().find_map(|line| line.strip_prefix("the backup is complete until "));
        let complete_until = rest.and_then(|rest| rest.split(' ').next()).map(plain);
        let report = out.path(OutputDir::RESTORE_REPORT);
        let mut checklist = vec![
            format!(
                "The backup was complete until {}. Repeat any later revocations and key disables.",
                complete_until.as_deref().unwrap_or("a time that was not recorded")
            ),
            format!("Read the warnings and any differences to review in {}.", shown(&report)),
        ];
        checklist.extend(out.read(NOTES)?.unwrap_or_default().lines().map(plain));
        let options = out.read(OutputDir::RESTORE_OPTIONS)?.unwrap_or_default();
        for (option, item) in CONSEQUENCES {
            if options.lines().any(|line| line.starts_with(option)) {
                checklist.push(item.to_owned());
            }
        }
        checklist.extend(CHECKLIST.map(str::to_owned));
        checklist.push(match is_setup {
            true => "Remove the operator keys and shares from this host. Put the new cluster.toml \
                     and cluster/ into your copy of the recovery files."
                .to_owned(),
            false => format!(
                "Once your own admin context works, revoke the temporary one with `twinkeep access \
                 revoke-certificate {}`. Keep using {out} as --out.",
                shell_word(&out.caller(ADMIN).path("pem").to_string_lossy())
            ),
        });
        Ok(Self { complete_until, report, checklist })
    }
}

impl Show for Restored {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\nThe backup is restored and resumed. Before you admit applications:")?;
        for (number, item) in (1..).zip(&self.checklist) {
            writeln!(out, "  {number}. {item}")?;
        }
        writeln!(out, "docs/operations/restore.md explains each step.")
    }
}
