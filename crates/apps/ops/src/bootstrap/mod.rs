//! `twinkeep cluster bootstrap`: sets up the cluster that a file describes.
//!
//! Each run finds the completed steps on the hosts, in the cluster and in the output directory, and
//! performs the remaining steps. It uses the same commands and RPCs as the manual procedure, so the
//! cluster enforces the same approvals.

mod allow_list;
mod approvals;
mod backup;
mod buckets;
pub mod cluster_file;
mod config_change;
mod drop_in;
mod host;
mod initialize;
mod local;
mod lock;
mod membership;
mod operators;
mod output_dir;
mod prepare;
mod reconfigure;
mod report;
mod restore;
mod settings;
pub mod setup;
#[cfg(test)]
mod tests;
mod voters;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::service::status::{from_leader, named_address};
use twinkeep_cli_base::ui::error::{Advice, Usage};
use twinkeep_cli_base::ui::outcome::Outcome;
use twinkeep_cli_base::ui::output::{Said, shown, time};
use twinkeep_client::{Client, v1};
use twinkeep_files::input;
use twinkeep_keyring::recovery_file::Lock;

use self::cluster_file::ClusterFile;
pub use self::lock::LockFlags;
use self::membership::wait_until_serving;
use self::output_dir::OutputDir;
use self::prepare::Prepared;
use self::report::{Configured, PendingChange, Report, Waiting};
pub use self::restore::RestoreFlags;
use self::voters::Step;
use crate::bucket::Credential;
use crate::context::{Context, Endpoint, Unmatched, announce_approval_wait};

const ADMIN: &str = "admin";
const OPS: &str = "ops";

/// The options of `twinkeep cluster bootstrap`.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct Bootstrap {
    pub file: PathBuf,
    pub out: Option<PathBuf>,
    pub check: bool,
    pub configure_only: bool,
    pub apply_changes: bool,
    pub lifetime: u64,
    pub wait: u64,
    pub bucket: Option<String>,
    pub credential: Credential,
    pub restore: RestoreFlags,
    pub lock_flags: LockFlags,
    pub lock: Option<Lock>,
    pub is_setup: bool,
    pub next_backup: Option<Box<v1::SetSnapshotScheduleRequest>>,
}

impl Bootstrap {
    /// Performs the remaining steps, and shows the result.
    pub async fn run(mut self, context: &impl Context) -> anyhow::Result<Outcome> {
        let name = shown(&self.file);
        let text = input::text(&self.file).with_context(|| format!("cannot read {name}"))?;
        let cluster = ClusterFile::parse(&text).with_context(|| format!("{name} is not valid"))?;
        let out = self.out.clone().unwrap_or_else(|| self.file.with_extension(""));
        let is_new = self.bucket.is_none()
            && !self.configure_only
            && !out.join(OutputDir::CLUSTER_ID).exists()
            && !out.join(OutputDir::RESTORING).exists();
        let url =
            backup::check(&cluster, is_new).with_context(|| format!("{name} is not valid"))?;
        if self.check {
            context.show(&Said {
                message: format!("{name} is valid: {} nodes", cluster.nodes.len()),
            })?;
            return Ok(Outcome::Done);
        }
        ensure!(
            self.credential.access_key_id.is_none() || url.is_some() || self.bucket.is_some(),
            Usage(format!("--access-key-id: {name} has no bucket as its `backup`"))
        );
        let out = OutputDir::open(out)?;
        if is_new {
            url.iter().try_for_each(|url| backup::check_credential(url, &self.credential))?;
            self.lock = match cluster.unseal.plain_shares {
                true => self.lock_flags.given()?,
                false => Some(self.lock_flags.given_or_generated()?),
            };
        }
        self.restore.key_file.clone_from(&self.lock_flags.recovery_passphrase_file);
        let stopped = || Advice {
            what: "bootstrap stopped",
            hint: "fix the cause, then run the command again to continue",
        };
        if self.configure_only {
            let nodes = Box::pin(prepare::prepare(&cluster, &out)).await.with_context(stopped)?;
            context.show(&Configured::new(&nodes[0]))?;
            return Ok(Outcome::Done);
        }
        if let Some(location) = &self.bucket {
            let outcome = self.restore(context, &cluster, &out, &self.source(location)?).await?;
            context.show(&outcome)?;
            return Ok(Outcome::done_or_pending(outcome.is_complete()));
        }
        let report = Box::pin(self.advance(context, &cluster, &out)).await.with_context(stopped)?;
        context.show(&report)?;
        Ok(Outcome::done_or_pending(report.complete))
    }

    async fn advance(
        &self,
        context: &dyn Context,
        cluster: &ClusterFile,
        out: &OutputDir,
    ) -> anyhow::Result<Report> {
        ensure!(
            self.bucket.is_some() || !out.path(OutputDir::RESTORING).exists(),
            "{out} belongs to a restore that is not complete; repeat the command with --restore"
        );
        let wait = Duration::from_secs(self.wait);
        let mut nodes = prepare::prepare(cluster, out).await?;
        initialize::initialize(&mut nodes[0], out, self.lock.as_ref(), wait).await?;
        let ops = context.with_approval_wait(connect(&nodes, out, wait).await?);

        let status = from_leader(&ops, false).await?;
        ops.require_state_index(status.applied_index);
        let is_rotated = operators::check(&ops, cluster, &self.file, out).await?;
        membership::check(&nodes, &status.members)?;
        if self.is_setup {
            setup::check_members(&nodes, &status.members)?;
        }
        let steps = membership::plan(&ops, &nodes, &status).await?;
        Box::pin(allow_list::check(&ops, &nodes, &status, wait)).await?;
        Box::pin(reconfigure::reload(&ops, &mut nodes, self.apply_changes, wait)).await?;
        let mut changes = pending_changes(&nodes, &steps, &status.members);
        if self.apply_changes {
            reconfigure::check_unsealing(&ops, &nodes).await?;
        }
        // A changed location may need the new settings first.
        if changes.is_empty() {
            Box::pin(self.apply_backup(&ops, cluster, out)).await?;
        }
        let pending: Vec<_> =
            nodes.iter().filter(|node| node.find_in(&status.members).is_none()).collect();
        if !pending.is_empty() {
            let list = approvals::node_list(&pending, &status, self.lifetime, out)?;
            let approvals_dir = out.path(OutputDir::APPROVALS);
            let approvals = approvals::collect(cluster, &list, &approvals_dir)?;
            let approvals_min = usize::try_from(status.approvals_min)?;
            if approvals.len() < approvals_min {
                let names = cluster.operators.keys().cloned();
                let (approved_by, not_approved_by) =
                    names.partition(|name| approvals.contains_key(name));
                let (order, expires) = (out.path(OutputDir::ORDER), time(list.first().expires_ms));
                let waiting = Waiting {
                    approvals_min,
                    approved_by,
                    not_approved_by,
                    order,
                    expires,
                    approvals_dir,
                };
                return Ok(Report::new(&status, &nodes, out, is_rotated, Some(waiting), changes));
            }
            for node in pending {
                membership::join(&ops, node, &list, &approvals, wait).await?;
            }
        }
        for node in nodes.iter().filter(|node| !node.in_cluster) {
            membership::wait_until_saved(node, wait).await?;
        }
        for node in nodes.iter().filter(|node| node.host.node.is_data()) {
            wait_until_serving(&ops, node, wait).await?;
        }
        membership::name(&ops, &nodes).await?;
        update_contexts(&nodes, out, None)?;
        if steps.contains(&Step::Promote) {
            Box::pin(buckets::check_new_voters(&ops, &nodes, self.next_backup.as_deref())).await?;
        }
        for step in steps {
            match removed_by(step, &status.members) {
                None => membership::promote(&ops, &nodes, wait).await?,
                Some(member) if self.apply_changes => {
                    membership::remove(&ops, member).await?;
                    update_contexts(&nodes, out, member.placement.as_ref())?;
                }
                Some(_) => break,
            }
        }
        if self.apply_changes {
            Box::pin(reconfigure::restart(&ops, &nodes, wait)).await?;
            changes.clear();
        }
        if changes.is_empty() {
            Box::pin(self.apply_backup(&ops, cluster, out)).await?;
            membership::settle(context, &ops).await;
        }
        Ok(Report::new(&from_leader(&ops, false).await?, &nodes, out, is_rotated, None, changes))
    }

    async fn apply_backup(
        &self,
        ops: &Client,
        cluster: &ClusterFile,
        out: &OutputDir,
    ) -> anyhow::Result<()> {
        match &cluster.backup {
            // The restore resumes the backup that it has read, and a later run must not move that.
            Some(location) if self.bucket.is_some() => {
                out.write(&out.path(OutputDir::BACKUP), location)
            }
            _ => {
                let wait = Duration::from_secs(self.wait);
                backup::apply(ops, cluster, out, &self.credential, wait).await.context("backup")
            }
        }
    }
}

fn removed_by(step: Step, members: &[v1::Member]) -> Option<&v1::Member> {
    members.iter().find(|member| step == Step::Remove(member.node_id))
}

fn pending_changes(
    nodes: &[Prepared<'_>],
    steps: &[Step],
    members: &[v1::Member],
) -> Vec<PendingChange> {
    let removed = steps.iter().filter_map(|step| removed_by(*step, members));
    let removals = removed
        .map(|member| PendingChange::Remove { node_id: member.node_id, name: member.name.clone() });
    let mut changes: Vec<_> = removals.collect();
    for (node, change) in reconfigure::pending(nodes) {
        let (name, entries) = (node.host.node.name.clone(), change.disallowed());
        if !entries.is_empty() {
            changes.push(PendingChange::Disallow { name: name.clone(), entries });
        }
        if !change.is_reloadable() || node.host.cluster.hosts.reload().is_none() {
            let settings = change.keys().into_iter().map(str::to_owned).collect();
            changes.push(PendingChange::Restart { name, settings });
        }
    }
    changes
}

fn endpoint(node: &Prepared<'_>) -> Endpoint {
    Endpoint { zone: Some(node.host.node.zone.clone()), address: node.host.node.client_address() }
}

/// Makes the contexts in the output directory list every data node, so that they outlast the first
/// nodes.
fn update_contexts(
    nodes: &[Prepared<'_>],
    out: &OutputDir,
    removed: Option<&v1::Placement>,
) -> anyhow::Result<()> {
    let current: Vec<_> =
        nodes.iter().filter(|node| node.host.node.is_data()).map(endpoint).collect();
    let removed =
        [removed.map(|place| place.client_address.clone()), removed.and_then(named_address)];
    let removed: Vec<_> = removed.into_iter().flatten().collect();
    [ADMIN, OPS].into_iter().try_for_each(|caller| {
        out.caller(caller).update_endpoints(&current, &removed, Unmatched::Keep)
    })
}

/// Returns a client for `ops` once all data nodes that have joined are serving. Creates that caller
/// and the contexts if necessary.
async fn connect(
    nodes: &[Prepared<'_>],
    out: &OutputDir,
    wait: Duration,
) -> anyhow::Result<Client> {
    let data = || nodes.iter().filter(|node| node.host.node.is_data());
    let joined = || data().filter(|node| node.in_cluster);
    let client_for = async |caller: &str| {
        let files = out.caller(caller);
        let client = files.client(joined().map(endpoint).collect())?;
        files.write_context(data().map(endpoint).collect())?;
        for node in joined() {
            wait_until_serving(&client, node, wait).await?;
        }
        anyhow::Ok(client)
    };
    if !out.caller(OPS).path("pem").exists() {
        // Always waits: another run would repeat the grant, and ask to certify a different key.
        let admin = client_for(ADMIN).await?.waiting_for_approval(announce_approval_wait);
        initialize::create_ops(&admin, out).await.context("cannot create the caller `ops`")?;
    }
    client_for(OPS).await
}
