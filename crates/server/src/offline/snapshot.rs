//! `twinkeepd snapshot-restore` and `snapshot-verify`: restore a cluster from a saved snapshot when
//! no node is left, or check that this is possible.
//!
//! The operators' keys decrypt the recovery bundle, the bundle yields the root key, and the root
//! key decrypts the snapshot file. The state is rewritten for one new node
//! ([`twinkeep_core::recovery::restore`]) in `next/`, and moved into place once it is complete.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use twinkeep_core::apply::Trust;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record};
use twinkeep_core::recovery::FirstNode;
use twinkeep_core::root::RootLabel;
use twinkeep_core::topology::Standing;
use twinkeep_envelope::OpenKey;
use twinkeep_keyring::saved::{SavedFile, SavedReader, SnapshotInfo};
use twinkeep_keyring::{Bundle, CommandVerifier, Keyring, NewSeal, Quorum, Resealed, reseal};
use twinkeep_pki::input;
use twinkeep_pki::socket_path::SocketPath;
use twinkeep_raft::NodeIdentity;
use twinkeep_raft::recovery::{RecoveredNode, check_saved, open_saved};
use twinkeep_storage::{SnapshotStore, StateDb};
use twinkeep_sysmem::Arena;

use super::operator::identity;
use super::recover::certify_first;
use crate::clock::SystemClock;
use crate::config::{Config, Role};
use crate::identity::{DataDir, Identity, write_private};
use crate::incarnations::{
    STAGING_DIR, clear_staging_dir, is_used, promote_staged, resume_promote_staged,
};
use crate::node::node_key;
use crate::ports::issuer::Issuer;
use crate::ports::vault::NodeVault;

/// The arguments that are needed to decrypt a saved snapshot.
#[derive(Debug, clap::Args)]
struct SnapshotArgs {
    /// The saved snapshot.
    file: PathBuf,
    /// The cluster's recovery bundle.
    #[arg(long)]
    bundle: PathBuf,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", value_name = "FILE", required = true)]
    identities: Vec<PathBuf>,
}

/// A saved snapshot, ready to be read and decrypted.
struct OpenedSnapshot {
    bundle: Bundle,
    root: OpenKey,
    about: SnapshotInfo,
    content: SavedReader<BufReader<File>>,
}

impl SnapshotArgs {
    fn open(&self) -> anyhow::Result<OpenedSnapshot> {
        let text = input::text(&self.bundle)
            .with_context(|| format!("cannot read {}", self.bundle.display()))?;
        let bundle = Bundle::parse(&text)
            .with_context(|| format!("{} is not a recovery bundle", self.bundle.display()))?;
        let identities = self.identities.iter().map(|path| identity(path));
        let identities = identities.collect::<anyhow::Result<Vec<_>>>()?;
        let root = bundle.recover(&identities).context("the bundle cannot be decrypted")?;
        let cannot = || format!("cannot open {}", self.file.display());
        let file = SavedFile::read(BufReader::new(File::open(&self.file).with_context(cannot)?));
        let file = file.with_context(cannot)?;
        let about = *file.info();
        ensure!(
            about.cluster == bundle.cluster,
            "{} belongs to cluster {}, but the recovery bundle belongs to cluster {}",
            self.file.display(),
            about.cluster,
            bundle.cluster
        );
        let label = RootLabel::of(&bundle.command_key);
        ensure!(
            about.root == (label.epoch != Epoch::FIRST).then_some(label),
            "{} was saved under root key {}, but the recovery bundle belongs to root key {label}; \
             use the bundle that was current when the snapshot was saved",
            self.file.display(),
            root_key(&about)
        );
        let content = file.open(&root).with_context(cannot)?;
        Ok(OpenedSnapshot { bundle, root, about, content })
    }

    /// Checks that the file ends right after the snapshot.
    fn check_end(&self, content: &mut impl Read) -> anyhow::Result<()> {
        let is_whole = matches!(content.read(&mut [0]), Ok(0));
        ensure!(is_whole, "{} is damaged at its end", self.file.display());
        Ok(())
    }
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

/// Returns the cluster and incarnation that a snapshot was saved in, for verifying its signature.
/// The verification ignores the node id.
fn saved_by(about: &SnapshotInfo) -> NodeIdentity {
    NodeIdentity { cluster: about.cluster, incarnation: about.incarnation, node: NodeId::FIRST }
}

fn describe(about: &SnapshotInfo) -> String {
    let SnapshotInfo { cluster, incarnation, index, saved_ms, .. } = about;
    let saved = humantime::format_rfc3339_seconds(
        std::time::UNIX_EPOCH + std::time::Duration::from_millis(*saved_ms),
    );
    format!(
        "cluster {cluster}, incarnation {incarnation}, up to log entry {index}, saved {saved}, \
         root key {}",
        root_key(about)
    )
}

/// Returns the label of a snapshot's root key. Snapshots under the first one carry none.
fn root_key(about: &SnapshotInfo) -> String {
    about.root.map_or_else(|| Epoch::FIRST.to_string(), |label| label.to_string())
}

/// Decrypts and verifies a whole saved snapshot in a separate process, and writes nothing.
#[derive(Debug, clap::Args)]
pub(crate) struct SnapshotVerify {
    #[command(flatten)]
    snapshot: SnapshotArgs,
}

impl SnapshotVerify {
    /// Prints the snapshot's details, or fails with the reason why it is invalid.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let OpenedSnapshot { bundle, about, mut content, .. } = self.snapshot.open()?;
        let damaged =
            || format!("{} is damaged, or not signed by its cluster", self.snapshot.file.display());
        let (me, key) = (saved_by(&about), &bundle.command_key);
        let version = check_saved(&mut content, me, key, &CommandVerifier).with_context(damaged)?;
        self.snapshot.check_end(&mut content)?;
        version.check_understood().context("this software is too old to restore the snapshot")?;
        println!(
            "the snapshot is complete, signed by its cluster, and can be decrypted with the \
             recovery bundle: {}",
            describe(&about)
        );
        Ok(())
    }
}

/// Starts the next incarnation of a cluster from a saved snapshot, on a fresh node.
#[derive(Debug, clap::Args)]
pub(crate) struct SnapshotRestore {
    #[command(flatten)]
    snapshot: SnapshotArgs,
    /// The node's configuration file. Its data directory must be empty or missing.
    #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The new incarnation. Default: the snapshot's incarnation plus one. It must be higher than
    /// every incarnation that clients have seen, so specify it if the cluster was recovered or
    /// restored after the snapshot was saved.
    #[arg(long)]
    incarnation: Option<u64>,
    /// Replace all seals with new shares, if the cluster's shares are lost: the unseal threshold
    /// and the number of shares.
    #[arg(long, value_name = "K/N", requires = "out", value_parser = quorum)]
    new_shares: Option<Quorum>,
    /// Directory for the new shares; must be empty or missing.
    #[arg(long, value_name = "FOLDER", requires = "new_shares")]
    out: Option<PathBuf>,
}

fn quorum(text: &str) -> Result<Quorum, String> {
    let (threshold, shares) = text.split_once('/').ok_or("expected K/N, for example 3/5")?;
    let number =
        |text: &str| text.parse().map_err(|_| format!("`{text}` is not a number up to 255"));
    Quorum::new(number(threshold)?, number(shares)?).map_err(|error| error.to_string())
}

impl SnapshotRestore {
    /// Restores the snapshot.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let config = Config::load(&self.config)?;
        config.resolve()?;
        let placement = config.placement()?;
        let data = DataDir::open(&config.node.data_dir)?;
        if resume_promote_staged(&data)? {
            println!(
                "an interrupted restore is now finished: start the node and unseal it, with the \
                 shares in that restore's --out if it created any; permanently power off the \
                 nodes of the previous incarnation"
            );
            return Ok(());
        }
        self.check(&config, &data)?;
        let OpenedSnapshot { bundle, root, about, mut content } = self.snapshot.open()?;
        if let Some(expected) = config.cluster_id()?.filter(|expected| *expected != about.cluster) {
            bail!(
                "the snapshot belongs to cluster {}, but node.cluster-id is {expected}",
                about.cluster
            );
        }
        eprintln!("restore: {}", describe(&about));
        let begins = match self.incarnation {
            Some(number) => Incarnation::new(number).context("--incarnation")?,
            None => about.incarnation.next().context("there is no higher incarnation")?,
        };
        let next = clear_staging_dir(&data)?;
        let (me, key) = (saved_by(&about), &bundle.command_key);
        let saved = open_saved(&mut content, me, key, &CommandVerifier, &next.join("saved"))?;
        self.snapshot.check_end(&mut content)?;

        let keyring = Keyring::open_with_root(&saved.latest(), root, Arena::new(Keyring::SLOTS)?)
            .context("the keys in the snapshot cannot be decrypted")?;
        let resealed = self.reseal(&keyring)?;
        let spki_sha256 = node_key(&data)?.public_key().sha256();
        let seal = resealed.as_ref().map(|new| (new.seal.clone(), new.root.clone()));
        let first_node = FirstNode { spki_sha256, placement, seal };
        let trust = trust(&saved, &bundle)?;
        let verification = (trust, Arc::new(CommandVerifier) as _);
        let folder = next.join("state");
        let now_ms = SystemClock.unix_ms();
        let recovered =
            RecoveredNode::restored(&saved, first_node, begins, verification, &folder, now_ms)?;
        let former = former_nodes(&saved)?;
        drop(saved);
        fs::remove_dir_all(next.join("saved")).context("cannot remove the unpacked files")?;
        let record = self.finish(&data, recovered, keyring, trust)?;
        if let (Some(resealed), Some(out)) = (&resealed, &self.out) {
            write_shares(out, resealed)?;
        }
        promote_staged(&data)?;
        print_next_steps(&record, &former, &data, self.out.as_deref());
        Ok(())
    }

    /// Rejects early what would otherwise fail at the end of the restore, or when the node starts.
    fn check(&self, config: &Config, data: &DataDir) -> anyhow::Result<()> {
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
        if let Some(out) = self.out.as_ref().filter(|out| out.exists()) {
            let mut entries =
                fs::read_dir(out).with_context(|| format!("--out {}", out.display()))?;
            ensure!(
                entries.next().is_none(),
                "--out {} is not empty; choose another directory. Shares from an unfinished \
                 restore are unusable: destroy them",
                out.display()
            );
        }
        Ok(())
    }

    fn reseal(&self, keyring: &Keyring) -> anyhow::Result<Option<Resealed>> {
        let Some(quorum) = self.new_shares else { return Ok(None) };
        let resealed = reseal(keyring, &NewSeal::Shamir(quorum));
        resealed.map(Some).context("cannot create new shares")
    }

    /// Creates the log, first snapshot, certificate and identity of the new incarnation in `next/`.
    fn finish(
        &self,
        data: &DataDir,
        recovered: RecoveredNode,
        keyring: Keyring,
        trust: Trust,
    ) -> anyhow::Result<NodeRecord> {
        let (record, next) = (recovered.record.clone(), data.path(STAGING_DIR));
        let vault = Arc::new(NodeVault::new(record.incarnation, record.id));
        vault.unseal(keyring);
        eprintln!("restore: creating the first snapshot of incarnation {}", record.incarnation);
        let snapshots = SnapshotStore::open(&next.join("snapshots"), trust.cluster)?;
        let signer = Arc::<NodeVault>::clone(&vault);
        recovered.finish(signer, Arc::new(snapshots), &next.join("log"))?;
        certify_first(data, &recovered, &Issuer::new(vault, Arc::new(SystemClock)))?;
        drop(recovered);
        let own = Identity::new(&trust, record.id, record.id);
        let own = own.for_incarnation(record.incarnation, record.id);
        // The identity is written last: a folder without one is not complete.
        data.write(&format!("{STAGING_DIR}/identity.toml"), toml::to_string(&own)?.as_bytes())?;
        Ok(record)
    }
}

/// Returns what the node trusts from its first start. The state must agree with the command key in
/// the recovery bundle.
fn trust(saved: &StateDb, bundle: &Bundle) -> anyhow::Result<Trust> {
    let cluster =
        ClusterRecord::load(&saved.latest(), &())?.context("the snapshot has no cluster")?;
    let known = &bundle.command_key;
    ensure!(
        cluster.command_key(known.epoch) == Some(&known.public),
        "the snapshot's command key for epoch {} differs from the recovery bundle's",
        known.epoch
    );
    let genesis_key = *cluster.command_key(Epoch::FIRST).unwrap_or(&known.public);
    Ok(Trust { cluster: cluster.id, genesis_key })
}

/// Returns the members of the incarnation that the snapshot was saved in.
fn former_nodes(saved: &StateDb) -> anyhow::Result<Vec<NodeRecord>> {
    let nodes = NodeRecord::all(&saved.latest())?;
    Ok(nodes.into_iter().filter(|node| node.standing != Standing::Removed).collect())
}

fn write_shares(out: &Path, resealed: &Resealed) -> anyhow::Result<()> {
    let cannot = || format!("cannot write shares into {}", out.display());
    fs::DirBuilder::new().recursive(true).mode(0o700).create(out).with_context(cannot)?;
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
    println!(
        "then admit the other nodes as fresh ones, with `twinkeep cluster order`, and promote them"
    );
}
