//! `twinkeep cluster bootstrap`: sets up the cluster that a file describes.
//!
//! Each run finds the completed steps on the hosts, in the cluster and in the output directory, and
//! performs the remaining steps. It uses the same commands and RPCs as the manual procedure, so the
//! cluster enforces the same approvals.

mod allow_list;
mod approvals;
mod backup;
mod buckets;
mod cluster_file;
mod config_change;
mod drop_in;
mod host;
mod initialize;
mod local;
mod lock;
mod membership;
mod operators;
mod output_dir;
mod plan;
mod prepare;
mod reconfigure;
mod report;
mod restore;
mod settings;
pub(super) mod setup;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::builder::Resettable;
use twinkeep_client::{Client, v1};
use twinkeep_files::input;
use twinkeep_keyring::recovery_file::Lock;

use self::cluster_file::ClusterFile;
use self::lock::LockFlags;
use self::membership::wait_until_serving;
use self::output_dir::OutputDir;
use self::plan::Step;
use self::prepare::Prepared;
use self::report::{Configured, PendingChange, Report, Waiting};
use self::restore::RestoreFlags;
use crate::commands::audit::bucket::Credential;
use crate::commands::cluster::admission::LIFETIME_S_MAX;
use crate::context::{Context, Endpoint, Unmatched, announce_approval_wait};
use crate::service::status::{from_leader, named_address};
use crate::ui::duration;
use crate::ui::exit::{Advice, Usage};
use crate::ui::outcome::Outcome;
use crate::ui::output::{said, show, shown, time};

const ADMIN: &str = "admin";
const OPS: &str = "ops";

/// Set up, grow or restore a cluster from a cluster file: configure, join and promote its nodes.
///
/// Runs commands on the hosts, by default with ssh. Exits with code 7 when it needs other people's
/// approvals, keys or shares, or --apply-changes. Run it again to continue, also after an error or
/// an interruption. It uses the credentials in its output directory, not the current context.
#[derive(Debug, Default, clap::Args)]
// The bucket can also be the cluster file's `backup`.
#[command(mut_arg("access_key_id", |arg| arg.requires(Resettable::<clap::Id>::Reset)))]
#[command(mut_arg("bucket_ca", |arg| arg.requires(Resettable::<clap::Id>::Reset)))]
pub(crate) struct Bootstrap {
    /// The cluster file; see docs/reference/cluster-file.md.
    file: PathBuf,
    /// Directory for shares, credentials and approvals. Default: FILE without its extension.
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Only validate the cluster file. No host is contacted.
    #[arg(long)]
    check: bool,
    /// Only configure the hosts, and start no node. Use it before a restore by hand; see
    /// docs/reference/manual-restore.md.
    #[arg(long, conflicts_with = "check")]
    configure_only: bool,
    /// Restart the nodes whose settings have changed, one at a time, and permanently remove the
    /// nodes and allow-list entries that are not in the file. Refused if a restarted node would
    /// stay sealed.
    #[arg(long, conflicts_with_all = ["check", "configure_only"])]
    apply_changes: bool,
    /// Time allowed for operator approval of a new order.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "8h", value_parser = duration::seconds_with_unit(60..=LIFETIME_S_MAX))]
    lifetime: u64,
    /// How long to wait for a node to start, join or catch up.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = duration::seconds(1..=86_400_u64))]
    wait: u64,
    /// Restore a lost cluster on empty hosts from the backup at this URL, and resume that backup;
    /// see docs/operations/restore.md. Needs a new --out, --bundle and --identity.
    #[arg(long = "restore", value_name = "URL", group = "restoring")]
    #[arg(conflicts_with_all = ["check", "configure_only"])]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    #[command(flatten)]
    restore: RestoreFlags,
    #[command(flatten)]
    lock_flags: LockFlags,
    /// What a new cluster's shares are encrypted to.
    #[arg(skip)]
    lock: Option<Lock>,
    #[arg(skip)]
    is_setup: bool,
    /// The backup location that setup sets next.
    #[arg(skip)]
    next_backup: Option<Box<v1::SetSnapshotScheduleRequest>>,
}

impl Bootstrap {
    pub(crate) async fn run(mut self, context: &Context) -> anyhow::Result<Outcome> {
        let format = context.format();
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
            said(format, format!("{name} is valid: {} nodes", cluster.nodes.len()))?;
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
            show(format, &Configured::new(&nodes[0]))?;
            return Ok(Outcome::Done);
        }
        if let Some(location) = &self.bucket {
            let outcome = self.restore(context, &cluster, &out, &self.source(location)?).await?;
            show(format, &outcome)?;
            return Ok(Outcome::done_or_pending(outcome.is_complete()));
        }
        let report = Box::pin(self.advance(context, &cluster, &out)).await.with_context(stopped)?;
        show(format, &report)?;
        Ok(Outcome::done_or_pending(report.complete))
    }

    async fn advance(
        &self,
        context: &Context,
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
            membership::settle(&ops).await;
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
