//! Turns a restored state into the first node of a new incarnation. The state is rewritten
//! ([`twinkeep_state::recovery::restore`]) in `next/`, and moved into place once it is complete.

mod former;

use std::fs;
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use rustix::fs::{Access, access};
use twinkeep_core::clock::Clock as _;
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::topology::{Placement, Standing};
use twinkeep_files::socket_path::SocketPath;
use twinkeep_keyring::{CommandVerifier, Keyring, NewSeal, Quorum, Resealed, reseal};
use twinkeep_raft::recovery::RecoveredNode;
use twinkeep_state::apply::Trust;
use twinkeep_state::recovery::{FirstNode, RestorePoint};
use twinkeep_storage::{SnapshotStore, StateDb};

use super::Scratch;
use super::plan::Plan;
use super::point::Point;
use crate::clock::SystemClock;
use crate::config::{Config, Role};
use crate::identity::{DataDir, Identity, write_private};
use crate::incarnations::{STAGING_DIR, is_used, promote_staged};
use crate::node::node_key;
use crate::offline::recover::certify_first;
use crate::ports::custody::NodeCustody;
use crate::ports::issuer::Issuer;

/// The arguments that describe the restored node.
#[derive(Debug, clap::Args)]
pub(super) struct NodeArgs {
    /// The new incarnation. Default: the snapshot's incarnation plus one. It must be higher than
    /// every incarnation that clients have seen, so specify it if the cluster was recovered or
    /// restored after the snapshot was saved.
    #[arg(long)]
    pub(super) incarnation: Option<u64>,
    /// Replace all seals with new shares, if the cluster's shares are lost: the unseal threshold
    /// and the number of shares.
    #[arg(long, value_name = "K/N", requires = "out", value_parser = quorum)]
    new_shares: Option<Quorum>,
    /// Directory for the new shares; must be empty or missing.
    #[arg(long, value_name = "FOLDER", requires = "new_shares")]
    out: Option<PathBuf>,
    /// Issue a certificate for a new admin into this directory; must be empty or missing.
    #[arg(long, value_name = "FOLDER")]
    pub(super) admin_out: Option<PathBuf>,
    /// Replace the CAs, for example after they have expired. Needs --admin-out.
    #[arg(long)]
    pub(super) new_cas: bool,
    /// For `twinkeep cluster bootstrap`: refuse while an old node responds, list the old nodes in
    /// --admin-out, and print no next steps.
    #[arg(long, hide = true, requires = "admin_out")]
    for_bootstrap: bool,
    /// An old node's address that may respond, because another service has it now.
    #[arg(long, hide = true, value_name = "IP", requires = "for_bootstrap")]
    reused_address: Vec<IpAddr>,
}

fn quorum(text: &str) -> Result<Quorum, String> {
    let (threshold, shares) = text.split_once('/').ok_or("expected K/N, for example 3/5")?;
    let number =
        |text: &str| text.parse().map_err(|_| format!("`{text}` is not a number up to 255"));
    Quorum::new(number(threshold)?, number(shares)?).map_err(|error| error.to_string())
}

/// Checks that no node uses the data folder.
pub(super) fn check_unused(config: &Config, data: &DataDir) -> anyhow::Result<()> {
    let folder = config.node.data_dir.display();
    if is_used(data) {
        bail!("{folder} already belongs to a node; give this node an empty data folder");
    }
    if SocketPath::new(&data.path("admin.sock"))
        .and_then(|short| UnixStream::connect(short.as_path()))
        .is_ok()
    {
        bail!("a node is running in {folder} and waiting for its cluster: stop it first");
    }
    Ok(())
}

/// A complete node in `next/`.
pub(super) struct Staged {
    record: NodeRecord,
    trust: Trust,
    resealed: Option<Resealed>,
}

impl NodeArgs {
    /// Rejects early what would otherwise fail at the end of the restore, or when the node starts.
    pub(super) fn check(&self, config: Option<&Config>) -> anyhow::Result<()> {
        config.map_or(Ok(()), |config| self.check_config(config))?;
        if let Some(out) = &self.out {
            check_empty("--out", out, "Shares")?;
            check_writable("--out", out)?;
        }
        let Some(admin_out) = &self.admin_out else { return Ok(()) };
        if let Some(out) = &self.out {
            ensure!(
                !is_inside(out, admin_out)?,
                "--out {} is inside --admin-out; choose separate directories",
                out.display()
            );
        }
        check_empty("--admin-out", admin_out, "Certificates")?;
        check_writable("--admin-out", admin_out)
    }

    fn check_config(&self, config: &Config) -> anyhow::Result<()> {
        if config.node.role != Role::Data {
            bail!(
                "node.role: a witness cannot serve requests; restore the snapshot on a data node"
            );
        }
        if let (Some(_), Some(path)) = (&self.new_shares, &config.unseal.passphrase_file) {
            bail!(
                "unseal.passphrase-file: {} is for a seal that --new-shares replaces; remove it \
                 from the configuration",
                path.display()
            );
        }
        if let Some(out) = &self.out {
            ensure!(
                !is_inside(out, &config.node.data_dir)?,
                "--out {} is inside the node's data directory, next to the data that the shares \
                 unseal; choose a directory elsewhere",
                out.display()
            );
        }
        if let Some(admin_out) = &self.admin_out {
            ensure!(
                !is_inside(admin_out, &config.node.data_dir)?,
                "--admin-out {} is inside the node's data directory; choose a directory elsewhere",
                admin_out.display()
            );
        }
        Ok(())
    }

    /// Creates the node from a point whose states are in `scratch`, and prints the result.
    pub(super) fn install(
        &self,
        config: &Config,
        data: &DataDir,
        scratch: Scratch,
        point: Point<'_>,
    ) -> anyhow::Result<()> {
        let plan = Plan::new(self, &point)?;
        plan.check()?;
        let former = former_nodes(point.newest())?;
        let stopped =
            self.for_bootstrap.then(|| former::check_stopped(&point, &self.reused_address));
        let stopped = stopped.transpose()?;
        let Staged { record, trust, resealed } =
            self.stage(&plan, config.placement()?, data, scratch, point)?;
        if let (Some(resealed), Some(out)) = (&resealed, &self.out) {
            write_shares(out, resealed)?;
        }
        if let Some(admin) = &plan.admin {
            admin.write(trust.cluster)?;
        }
        if let (Some(addresses), Some(out)) = (&stopped, &self.admin_out) {
            write_private(&out.join("former-nodes"), addresses.join("\n").as_bytes())?;
        }
        let review = plan.report.save_review(data)?;
        promote_staged(data)?;
        plan.report.print(review.as_deref());
        if self.for_bootstrap {
            return Ok(());
        }
        print_next_steps(&record, &former, data, self.out.as_deref());
        match &plan.admin {
            Some(admin) => println!(
                "{admin}\nadmit the other nodes with `twinkeep cluster bootstrap`, with that \
                 --admin-out directory as its --out"
            ),
            None => println!(
                "then admit the other nodes as fresh ones, with `twinkeep cluster order`, and \
                 promote them"
            ),
        }
        if self.new_cas {
            println!(
                "the cluster has new CAs: give every client the endpoint-root.pem in that \
                 directory, and replace each caller's certificate with `twinkeep access \
                 issue-certificate`"
            );
        }
        plan.report.print_next_steps();
        Ok(())
    }

    /// Builds the node in `next/`. Writes nothing outside `data`.
    pub(super) fn stage(
        &self,
        plan: &Plan<'_>,
        placement: Placement,
        data: &DataDir,
        scratch: Scratch,
        point: Point<'_>,
    ) -> anyhow::Result<Staged> {
        let Plan { id, begins, .. } = *plan;
        let keyring = point.root.keyring(&point.state)?;
        let resealed = self.reseal(&keyring)?;
        let first_node = FirstNode {
            spki_sha256: node_key(data)?.public_key().sha256(),
            placement,
            seal: resealed.as_ref().map(|new| (new.seal.clone(), new.root.clone())),
            point: RestorePoint::new(id, point.index, point.unix_ms, &point.newest().latest())?,
        };
        let trust = point.root.trust(&point.state)?;
        let verification = (trust, Arc::new(CommandVerifier) as _);
        let (folder, now_ms) = (data.path(STAGING_DIR).join("state"), SystemClock.unix_ms());
        let saved = &point.state;
        let recovered =
            RecoveredNode::restored(saved, first_node, begins, verification, &folder, now_ms)?;
        drop(point);
        drop(scratch);
        Ok(Staged { record: finish(data, recovered, keyring, trust)?, trust, resealed })
    }

    fn reseal(&self, keyring: &Keyring) -> anyhow::Result<Option<Resealed>> {
        let Some(quorum) = self.new_shares else { return Ok(None) };
        let resealed = reseal(keyring, &NewSeal::Shamir(quorum));
        resealed.map(Some).context("cannot create new shares")
    }
}

/// Creates the log, first snapshot, certificate and identity of the new incarnation in `next/`.
fn finish(
    data: &DataDir,
    recovered: RecoveredNode,
    keyring: Keyring,
    trust: Trust,
) -> anyhow::Result<NodeRecord> {
    let (record, next) = (recovered.record.clone(), data.path(STAGING_DIR));
    let custody = Arc::new(NodeCustody::new(record.incarnation, record.id));
    custody.unseal(keyring);
    eprintln!("restore: creating the first snapshot of incarnation {}", record.incarnation);
    let snapshots = SnapshotStore::open(&next.join("snapshots"), trust.cluster)?;
    let signer = Arc::<NodeCustody>::clone(&custody);
    recovered.finish(signer, Arc::new(snapshots), &next.join("log"))?;
    let issuer = Issuer::new(custody, Arc::new(SystemClock));
    certify_first(data, &recovered, &issuer)?;
    // The node needs these once it runs.
    issuer.endpoints(&recovered.state.latest()).context("cannot load the endpoint CA")?;
    issuer.callers(&recovered.state.latest()).context("cannot load the caller CA")?;
    drop(recovered);
    let own = Identity::new(&trust, record.id, record.id);
    let own = own.for_incarnation(record.incarnation, record.id);
    // The identity is written last: a folder without one is not complete.
    data.write(&format!("{STAGING_DIR}/identity.toml"), toml::to_string(&own)?.as_bytes())?;
    Ok(record)
}

/// Checks that the directory of a flag is empty or missing. `files` names what goes into it.
fn check_empty(flag: &str, out: &Path, files: &str) -> anyhow::Result<()> {
    if out.exists() {
        let mut entries = fs::read_dir(out).with_context(|| format!("{flag} {}", out.display()))?;
        ensure!(
            entries.next().is_none(),
            "{flag} {} is not empty; choose another directory. {files} from an unfinished restore \
             are unusable: destroy them",
            out.display()
        );
    }
    Ok(())
}

/// Checks that the directory of a flag can be written or created. Writes nothing.
fn check_writable(flag: &str, out: &Path) -> anyhow::Result<()> {
    // No directory can be created in the place of a dangling link. A trailing slash would hide one.
    let is_there = |above: &&Path| above.symlink_metadata().is_ok();
    let existing = out.components().as_path().ancestors().find(is_there).unwrap_or(Path::new("."));
    // The final `.` makes the call fail for anything but a directory.
    access(existing.join("."), Access::WRITE_OK)
        .map_err(std::io::Error::from)
        .with_context(|| format!("{flag} {} is not writable", out.display()))
}

/// Tells whether a path is inside a folder. Neither needs to exist.
fn is_inside(path: &Path, folder: &Path) -> anyhow::Result<bool> {
    let (path, folder) = (std::path::absolute(path)?, std::path::absolute(folder)?);
    // A component that does not exist yet cannot be a symbolic link.
    let existing = path.ancestors().find_map(|above| above.canonicalize().ok());
    let real = folder.canonicalize().ok();
    let is_linked = existing.zip(real).is_some_and(|(path, folder)| path.starts_with(folder));
    Ok(is_linked || path.starts_with(folder))
}

/// Returns the members of the incarnation that the snapshot was saved in.
pub(super) fn former_nodes(saved: &StateDb) -> anyhow::Result<Vec<NodeRecord>> {
    let nodes = NodeRecord::all(&saved.latest())?;
    Ok(nodes.into_iter().filter(|node| node.standing != Standing::Removed).collect())
}

fn write_shares(out: &Path, resealed: &Resealed) -> anyhow::Result<()> {
    let cannot = || format!("cannot write shares into {}", out.display());
    twinkeep_sysmem::file::create_dir_all(out, 0o700).with_context(cannot)?;
    for (number, share) in (1..).zip(&resealed.shares) {
        let path = out.join(format!("share-{number}.txt"));
        write_private(&path, share.danger_expose().as_bytes())?;
    }
    Ok(())
}

fn print_next_steps(
    record: &NodeRecord,
    former: &[NodeRecord],
    data: &DataDir,
    out: Option<&Path>,
) {
    println!(
        "node {} has started incarnation {} of the cluster: start it, and unseal it on this \
         machine, with {}: twinkeep unseal --socket {} --from <share>",
        record.id,
        record.incarnation,
        match out {
            Some(out) =>
                format!("the new shares in {}, each for a different person", out.display()),
            None => "the cluster's existing shares".to_owned(),
        },
        data.path("admin.sock").display()
    );
    // A previous node may have had this node's address.
    let addresses = former.iter().map(|node| node.placement.client_address);
    let addresses = addresses.filter(|address| *address != record.placement.client_address);
    let addresses: Vec<_> = addresses.map(|address| address.to_string()).collect();
    if !addresses.is_empty() {
        println!(
            "other nodes of the previous incarnation are not notified: power them off permanently \
             ({}), and point clients at this node",
            addresses.join(", ")
        );
    }
}
