//! The reports that bootstrap prints when it has finished, needs approvals, or only configured the
//! hosts.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, columns};
use twinkeep_client::v1;

use super::host::Host;
use super::output_dir::OutputDir;
use super::prepare::Prepared;
use super::{ADMIN, OPS};
use crate::context::shell_word;
use crate::members::label;

#[derive(Serialize)]
pub(super) struct Report {
    cluster_id: String,
    pub(super) complete: bool,
    nodes: Vec<Row>,
    // Each of these is absent once it has been moved away.
    shares: Option<PathBuf>,
    recovery_bundle: Option<PathBuf>,
    admin_context: Option<PathBuf>,
    ops_context: Option<PathBuf>,
    /// Whether `shares` and `recovery_bundle` belong to an earlier root key.
    outdated_key_files: bool,
    waiting_for: Option<Waiting>,
    pending_changes: Vec<PendingChange>,
}

/// A change that needs `--apply-changes`.
#[derive(Serialize)]
#[serde(tag = "action", rename_all = "lowercase")]
pub(super) enum PendingChange {
    Remove { node_id: u64, name: String },
    Disallow { name: String, entries: Vec<String> },
    Restart { name: String, settings: Vec<String> },
}

#[derive(Serialize)]
struct Row {
    name: String,
    node_id: Option<u64>,
    zone: String,
    role: &'static str,
    state: &'static str,
    spki_sha256: String,
}

#[derive(Serialize)]
pub(super) struct Waiting {
    pub(super) approvals_min: usize,
    pub(super) approved_by: Vec<String>,
    pub(super) not_approved_by: Vec<String>,
    pub(super) order: PathBuf,
    pub(super) expires: String,
    pub(super) approvals_dir: PathBuf,
}

impl Report {
    pub(super) fn new(
        status: &v1::GetStatusResponse,
        nodes: &[Prepared<'_>],
        out: &OutputDir,
        is_rotated: bool,
        waiting_for: Option<Waiting>,
        pending_changes: Vec<PendingChange>,
    ) -> Self {
        let row = |prepared: &Prepared<'_>| {
            let (node, member) = (prepared.host.node, prepared.find_in(&status.members));
            Row {
                name: node.name.clone(),
                node_id: member.map(|member| member.node_id),
                zone: node.zone.clone(),
                role: node.role().as_str(),
                state: match member.map(v1::Member::standing) {
                    Some(v1::Standing::Voter) => "voter",
                    Some(_) => "learner",
                    None => "pending",
                },
                spki_sha256: prepared.key_digest.map(hex::encode).unwrap_or_default(),
            }
        };
        let existing = |path: PathBuf| path.exists().then_some(path);
        let has_files = |path: &PathBuf| path.read_dir().is_ok_and(|mut all| all.next().is_some());
        let shares = Some(out.path(OutputDir::SHARES)).filter(has_files);
        let recovery_bundle = existing(out.path(OutputDir::BUNDLE));
        Self {
            cluster_id: status.cluster_id.clone(),
            complete: waiting_for.is_none() && pending_changes.is_empty(),
            nodes: nodes.iter().map(row).collect(),
            outdated_key_files: is_rotated && (shares.is_some() || recovery_bundle.is_some()),
            shares,
            recovery_bundle,
            admin_context: existing(out.caller(ADMIN).path("toml")),
            ops_context: existing(out.caller(OPS).path("toml")),
            waiting_for,
            pending_changes,
        }
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let word = |path: &Path| shell_word(&path.to_string_lossy());
        let row = |row: &Row| {
            let id = row.node_id.map_or("-".to_owned(), |id| id.to_string());
            [row.name.as_str(), &id, &row.zone, row.role, row.state, &row.spki_sha256]
                .map(str::to_owned)
        };
        let rows: Vec<_> = self.nodes.iter().map(row).collect();
        columns(out, ["NAME", "NODE", "ZONE", "ROLE", "STATE", "KEY"], &rows)?;
        writeln!(out)?;
        let (shares, bundle) = match self.outdated_key_files {
            false => (
                "give each share to a different person, and delete it here; `twinkeep recover \
                 decrypt` removes a share's encryption",
                "test it with `twinkeep recover verify-bundle`, and store it off site",
            ),
            true => (
                "of an earlier root key; they no longer unseal the cluster",
                "of an earlier root key; it decrypts only snapshots from before the first rotation",
            ),
        };
        for (path, purpose) in [
            (&self.shares, shares),
            (&self.recovery_bundle, bundle),
            (&self.admin_context, "the administrator's context, for --config"),
            (&self.ops_context, "the context for operating the cluster"),
        ] {
            if let Some(path) = path {
                writeln!(out, "{}: {purpose}", word(path))?;
            }
        }
        if self.complete {
            return writeln!(out, "\nCluster {} is ready.", self.cluster_id);
        }
        if !self.pending_changes.is_empty() {
            writeln!(out, "\nThese changes are made only with --apply-changes:")?;
        }
        for change in &self.pending_changes {
            match change {
                PendingChange::Remove { node_id, name } => writeln!(
                    out,
                    "  remove node {} permanently: it is not in the cluster file",
                    label(*node_id, name)
                )?,
                PendingChange::Disallow { name, entries } => {
                    writeln!(out, "  take {} off the allow-list of {name}", entries.join(", "))?
                }
                PendingChange::Restart { name, settings } => {
                    writeln!(out, "  restart {name} to change {}", settings.join(", "))?
                }
            }
        }
        let Some(waiting) = &self.waiting_for else { return Ok(()) };
        writeln!(
            out,
            "\nWaiting for approvals: {} of {} received; none yet from {}. Before {}, each \
             operator runs\n  twinkeep operator approve --key FILE --name NAME {} > \
             NAME.approval\nPut their files in {}, and run this command again.",
            waiting.approved_by.len(),
            waiting.approvals_min,
            waiting.not_approved_by.join(", "),
            waiting.expires,
            word(&waiting.order),
            word(&waiting.approvals_dir),
        )
    }
}

/// The result of `--configure-only`: where to restore, so that a later run continues from there.
#[derive(Serialize)]
pub(super) struct Configured {
    first_node: String,
    host: String,
    config: String,
}

impl Configured {
    pub(super) fn new(first: &Prepared<'_>) -> Self {
        let Host { cluster, node } = first.host;
        Self {
            first_node: node.name.clone(),
            host: node.host().to_owned(),
            config: cluster.host_file(node, "twinkeepd.toml"),
        }
    }
}

impl Show for Configured {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "The hosts are configured, and no node was started. Restore on node {} ({}), with\n  \
             twinkeep backup restore --config {} --admin-out DIR ...\nThen start and unseal that \
             node, copy DIR here, and run bootstrap with --out DIR.",
            self.first_node,
            self.host,
            shell_word(&self.config),
        )
    }
}
