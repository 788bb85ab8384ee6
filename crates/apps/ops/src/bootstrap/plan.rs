//! Decides the next step of an install, a change or a restore. No I/O.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::v1;
use twinkeep_core::name::ZoneName;
use twinkeep_delivery::Access;

use super::cluster_file::ClusterFile;
use super::initialize::{CEREMONY_OPTIONS, check_unchanged};
use super::output_dir::Files;
use super::prepare::{self, Prepared};
use super::report::PendingChange;
use super::restore::{RestoreFlags, Waiting};
use super::voters::Change;
use super::{backup, membership, operators};
use crate::procedure::{self, Next, Observed, Refusal, look, part, step};

/// The cluster that a file describes.
#[derive(Clone, Copy)]
pub(super) struct Goal<'a> {
    pub(super) cluster: &'a ClusterFile,
    /// The paths of that file and of the output directory, for messages.
    pub(super) file: &'a Path,
    pub(super) out: &'a Path,
    pub(super) start: Start<'a>,
    /// Whether nodes may be restarted and removed.
    pub(super) apply_changes: bool,
    /// Whether the file is setup's, and must therefore list every member.
    pub(super) is_setup: bool,
    /// The file's `backup`, if a credential was given for it.
    pub(super) credential: Option<&'a Access>,
}

/// How the first node gets its state.
#[derive(Clone, Copy)]
pub(super) enum Start<'a> {
    /// The hosts are only configured.
    Never,
    Initialize,
    Restore(&'a RestoreFlags, &'a Access),
}

/// A number is an index into [`Facts::nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Look {
    Files,
    Host(usize),
    Key(usize),
    /// Checks that the node accepts its changed configuration.
    Config(usize),
    OperatorKeys,
    /// Checks that the nodes in the backup are off, and have not written to it since the restore.
    OldNodes,
    LaterWrites,
    /// Waits until the data nodes that have joined are serving, and reads the cluster's state.
    Cluster,
    /// Checks that no data node would lack an allow-list entry that is in use.
    AllowLists,
    /// Checks that each restarted node would unseal itself.
    Unsealing,
    Approvals,
    /// Waits until the node has saved its membership.
    Joined(usize),
    Serving(usize),
    /// Checks that the new voters can back up.
    NewVoters,
    Leader,
    Health,
}

/// A `usize` is an index into [`Facts::nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Gives a new host its configuration and its key.
    Configure(usize),
    StartFirst,
    /// Runs `init` unless that is done, and saves its output on the workstation.
    Initialize,
    /// Deletes the host's copy of that output.
    CleanUp,
    CreateOps,
    BeginRestore,
    Restore,
    /// Saves the restore's admin and report on the workstation.
    SaveRestored,
    Unseal(usize),
    IssueCallers,
    /// Keeps or undoes an interrupted change of settings, and starts the node.
    FinishRestart(usize),
    /// Records that the cluster file's change was already made on the host.
    Record(usize),
    Reload(usize),
    Backup,
    /// Writes the node list for the operators, unless the saved one is valid.
    Order,
    Join(usize),
    /// Names the members, and lists them in the contexts.
    Name,
    Members(Change),
    Restart(usize),
    ResumeBackup,
    /// Completes the checklist, and revokes setup's temporary admin.
    RetireAdmin,
    EndRestore,
}

pub(super) enum People {
    /// Operators must approve the new nodes.
    Operators,
    /// The user must pass `--apply-changes`.
    User,
    ForRestore(Waiting),
}

#[derive(Default)]
pub(super) struct Facts<'a> {
    pub(super) files: Files,
    /// Starts with the node that initializes or restores the cluster.
    pub(super) nodes: Vec<Prepared<'a>>,
    pub(super) missing_keys: Option<Waiting>,
    /// The cluster as it was before this run changed its members.
    pub(super) status: v1::GetStatusResponse,
    pub(super) root: v1::DescribeRootResponse,
    pub(super) majority_zone: Option<ZoneName>,
    pub(super) approved_by: Vec<String>,
    /// The index of the node that leads before the restarts.
    pub(super) leader: Option<usize>,
}

type Planned<'a> = Result<Next<Goal<'a>>, Refusal>;

impl<'a> procedure::Goal for Goal<'a> {
    type Facts = Facts<'a>;
    type Look = Look;
    type Step = Step;
    type People = People;

    fn next(&self, seen: &Observed<Self>) -> Planned<'a> {
        part!(self.check_hosts(seen));
        match self.start {
            Start::Never => {
                part!(finish_restarts(seen));
                if let Some(node) = seen.facts.nodes.iter().find(|node| node.change.is_some()) {
                    bail!(Usage(format!(
                        "--configure-only does not change {}, which has joined the cluster; run \
                         the command without it",
                        node.host
                    )));
                }
                return configure(seen);
            }
            Start::Initialize => part!(initialize(seen)),
            Start::Restore(flags, source) => part!(self.restore(flags, source, seen)),
        }
        if !seen.facts.files.has_ops {
            step!(seen, Step::CreateOps);
        }
        part!(self.change_cluster(seen));
        if seen.facts.files.is_restoring {
            step!(seen, Step::ResumeBackup);
            step!(seen, Step::RetireAdmin);
            step!(seen, Step::EndRestore);
        }
        Ok(Next::Done)
    }

    fn after(step: Step, seen: &mut Observed<Self>) {
        seen.looks.remove(&Look::Files);
        let nodes = &mut seen.facts.nodes;
        match step {
            Step::Initialize | Step::Restore => nodes[0].in_cluster = true,
            Step::Reload(node) | Step::Restart(node) => nodes[node].change = None,
            Step::FinishRestart(node) => {
                nodes.truncate(node);
                seen.looks.retain(|look| match *look {
                    Look::Host(index) | Look::Key(index) | Look::Config(index) => index < node,
                    _ => true,
                });
            }
            _ => {}
        }
    }
}

impl<'a> Goal<'a> {
    /// Tells whether a restore is asked for or has begun, and is not complete.
    pub(super) fn is_restoring(&self, files: &Files) -> bool {
        files.is_restoring || (matches!(self.start, Start::Restore(..)) && !files.is_restored())
    }

    /// Refuses what the output directory and the hosts show. Only starts a stopped node.
    fn check_hosts(&self, seen: &Observed<Self>) -> Planned<'a> {
        look!(seen, Look::Files);
        let (Facts { files, nodes, .. }, out) = (&seen.facts, shown(self.out));
        match self.start {
            Start::Never => {}
            Start::Initialize => ensure!(
                !files.is_restoring,
                "{out} belongs to a restore that is not complete; repeat the command with --restore"
            ),
            Start::Restore(flags, source) if files.is_restored() => {
                flags.check_unchanged(files, &source.url)?;
                look!(seen, Look::LaterWrites);
            }
            Start::Restore(..) => ensure!(
                files.is_restoring || files.cluster_id.is_none(),
                Usage(format!(
                    "--out: {out} is from before the restore; choose a new directory, such as \
                     --out restored"
                ))
            ),
        }
        for node in 0..self.cluster.nodes.len() {
            look!(seen, Look::Host(node));
            // The cluster may need this node for its quorum, above all if a later host is down.
            if nodes.get(node).is_some_and(|it| it.is_restarting) && !self.is_restoring(files) {
                step!(seen, Step::FinishRestart(node));
            }
        }
        if let Some(id) = files.cluster_id.as_ref().filter(|_| !self.is_restoring(files)) {
            ensure!(
                nodes.iter().any(|node| node.in_cluster && node.host.node.is_data()),
                "{out} is for cluster {id}, but no data node of this file belongs to it; for a \
                 new cluster, choose another --out"
            );
        }
        for (index, node) in nodes.iter().enumerate() {
            if node.change.is_some() {
                look!(seen, Look::Config(index));
            }
            if node.has_key || seen.steps.contains(&Step::Configure(index)) {
                look!(seen, Look::Key(index));
            }
        }
        prepare::check_keys(nodes)?;
        if nodes[0].in_cluster && !matches!(self.start, Start::Never) {
            check_unchanged(self.cluster, files, &CEREMONY_OPTIONS)?;
        }
        Ok(Next::Done)
    }

    /// Restores and unseals the first node, and gives the output directory its callers.
    fn restore(&self, flags: &RestoreFlags, source: &Access, seen: &Observed<Self>) -> Planned<'a> {
        let Facts { files, nodes, missing_keys, .. } = &seen.facts;
        if files.is_restored() {
            return finish_restarts(seen);
        }
        let mut joined = nodes.iter().filter(|node| node.in_cluster).map(|node| node.host);
        let first = joined.clone().next();
        if let Some(host) = first {
            ensure!(
                joined.any(|host| host.node.is_data()),
                "{host} is the only node that is left of an earlier attempt; stop it, and move its \
                 data directory away"
            );
        }
        let has_node = first.is_some();
        if !has_node {
            look!(seen, Look::OperatorKeys);
        }
        if !files.is_restoring {
            step!(seen, Step::BeginRestore);
        }
        if !has_node {
            part!(configure(seen));
            if let Some(waiting) = missing_keys {
                return Ok(Next::WaitFor(People::ForRestore(waiting.clone())));
            }
            step!(seen, Step::Restore);
        }
        if files.cluster_id.is_none() {
            step!(seen, Step::SaveRestored);
        }
        flags.check_unchanged(files, &source.url)?;
        look!(seen, Look::OldNodes);
        look!(seen, Look::LaterWrites);
        part!(finish_restarts(seen));
        for (index, node) in nodes.iter().enumerate() {
            if node.in_cluster && node.host.node.is_data() {
                step!(seen, Step::Unseal(index));
            }
        }
        step!(seen, Step::IssueCallers);
        Ok(Next::Done)
    }

    /// Refuses what the running cluster shows, and then makes it match the file.
    fn change_cluster(&self, seen: &Observed<Self>) -> Planned<'a> {
        look!(seen, Look::Cluster);
        let facts @ Facts { nodes, status, .. } = &seen.facts;
        operators::check(self, facts)?;
        membership::check(nodes, &status.members)?;
        if self.is_setup {
            membership::check_all_listed(nodes, &status.members)?;
        }
        let members = membership::plan(facts)?;
        look!(seen, Look::AllowLists);
        if self.apply_changes {
            look!(seen, Look::Unsealing);
        }
        let is_settled = || pending_changes(facts, &members).is_empty();
        let needs_backup = !seen.steps.contains(&Step::Backup)
            && (self.apply_changes || is_settled())
            && backup::plan(self, facts, status).context("backup")?.is_some();

        part!(configure(seen));
        for (index, node) in nodes.iter().enumerate() {
            if node.reload().is_some_and(|one| self.apply_changes || one.disallowed().is_empty()) {
                step!(seen, Step::Reload(index));
            }
        }
        // A changed location may need the new settings first.
        if needs_backup && is_settled() {
            step!(seen, Step::Backup);
        }
        part!(join(seen));
        if members.contains(&Change::Promote) {
            look!(seen, Look::NewVoters);
        }
        for change in &members {
            if *change != Change::Promote && !self.apply_changes {
                break;
            }
            step!(seen, Step::Members(*change));
        }
        if self.apply_changes {
            part!(restart(seen));
        } else if !is_settled() {
            return Ok(Next::WaitFor(People::User));
        }
        if needs_backup {
            step!(seen, Step::Backup);
        }
        look!(seen, Look::Health);
        Ok(Next::Done)
    }
}

fn configure<'a>(seen: &Observed<Goal<'a>>) -> Planned<'a> {
    for (index, node) in seen.facts.nodes.iter().enumerate() {
        if !node.in_cluster {
            step!(seen, Step::Configure(index));
        } else if node.is_unrecorded {
            step!(seen, Step::Record(index));
        }
    }
    Ok(Next::Done)
}

/// Starts the nodes that an interrupted run has stopped. The cluster may have no quorum until then.
fn finish_restarts<'a>(seen: &Observed<Goal<'a>>) -> Planned<'a> {
    for (index, node) in seen.facts.nodes.iter().enumerate() {
        if node.is_restarting {
            step!(seen, Step::FinishRestart(index));
        }
    }
    Ok(Next::Done)
}

fn initialize<'a>(seen: &Observed<Goal<'a>>) -> Planned<'a> {
    let Facts { files, nodes, .. } = &seen.facts;
    if files.cluster_id.is_none() {
        if !nodes[0].in_cluster {
            part!(configure(seen));
            step!(seen, Step::StartFirst);
        }
        step!(seen, Step::Initialize);
    }
    if files.is_initializing {
        step!(seen, Step::CleanUp);
    }
    finish_restarts(seen)
}

fn join<'a>(seen: &Observed<Goal<'a>>) -> Planned<'a> {
    let Facts { nodes, status, approved_by, .. } = &seen.facts;
    for (index, node) in nodes.iter().enumerate() {
        if node.find_in(&status.members).is_none() {
            step!(seen, Step::Order);
            look!(seen, Look::Approvals);
            if approved_by.len() < usize::try_from(status.approvals_min)? {
                return Ok(Next::WaitFor(People::Operators));
            }
            step!(seen, Step::Join(index));
        }
    }
    for (index, node) in nodes.iter().enumerate() {
        if !node.in_cluster {
            look!(seen, Look::Joined(index));
        }
        if node.host.node.is_data() {
            look!(seen, Look::Serving(index));
        }
    }
    step!(seen, Step::Name);
    Ok(Next::Done)
}

/// Restarts each node with a change, and the leader last.
fn restart<'a>(seen: &Observed<Goal<'a>>) -> Planned<'a> {
    let Facts { nodes, leader, .. } = &seen.facts;
    let changed = (0..nodes.len()).filter(|index| nodes[*index].change.is_some());
    if let Some(index) = changed.min_by_key(|index| Some(*index) == *leader) {
        look!(seen, Look::Leader);
        step!(seen, Step::Restart(index));
    }
    Ok(Next::Done)
}

/// Returns the changes that need `--apply-changes`.
pub(super) fn pending_changes(facts: &Facts<'_>, members: &[Change]) -> Vec<PendingChange> {
    let removed = members.iter().filter_map(|change| change.removed(&facts.status.members));
    let removals = removed
        .map(|member| PendingChange::Remove { node_id: member.node_id, name: member.name.clone() });
    let mut changes: Vec<_> = removals.collect();
    for node in &facts.nodes {
        let Some(change) = &node.change else { continue };
        let (name, entries) = (node.host.node.name.clone(), change.disallowed());
        if !entries.is_empty() {
            changes.push(PendingChange::Disallow { name: name.clone(), entries });
        }
        if node.restart().is_some() {
            let settings = change.keys().into_iter().map(str::to_owned).collect();
            changes.push(PendingChange::Restart { name, settings });
        }
    }
    changes
}
