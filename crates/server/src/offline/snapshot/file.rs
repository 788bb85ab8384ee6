//! Decrypts and unpacks a saved snapshot with the recovery bundles.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record as _};
use twinkeep_core::root::{RootLabel, RootRotationRecord};
use twinkeep_core::signing::SignatureVerifier as _;
use twinkeep_envelope::OpenKey;
use twinkeep_files::input;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::saved::{SavedFile, SavedReader, SnapshotInfo};
use twinkeep_keyring::{Bundle, CommandVerifier, Keyring};
use twinkeep_raft::NodeIdentity;
use twinkeep_raft::recovery::{check_saved, open_saved};
use twinkeep_state::apply::Trust;
use twinkeep_storage::StateDb;
use twinkeep_sysmem::Arena;

use crate::offline::operator::identity;

/// The arguments that are needed to decrypt a saved snapshot.
#[derive(Debug, clap::Args)]
pub(super) struct BundleArgs {
    /// The cluster's recovery bundle. Repeat for each root key that is needed.
    #[arg(long = "bundle", value_name = "FILE", required = true)]
    bundles: Vec<PathBuf>,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", value_name = "FILE", required = true)]
    identities: Vec<PathBuf>,
}

impl BundleArgs {
    /// Reads the files, and checks that the operators' keys decrypt every bundle.
    pub(super) fn read(&self) -> anyhow::Result<Bundles> {
        let read = |path: &PathBuf| {
            let text =
                input::text(path).with_context(|| format!("cannot read {}", path.display()))?;
            Bundle::parse(&text)
                .with_context(|| format!("{} is not a recovery bundle", path.display()))
        };
        let all = self.bundles.iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
        let identities = self.identities.iter().map(|path| identity(path));
        let identities = identities.collect::<anyhow::Result<Vec<_>>>()?;
        let bundles = Bundles { all, identities };
        for (bundle, path) in bundles.all.iter().zip(&self.bundles) {
            let root = Root { bundle, identities: &bundles.identities };
            match root.key() {
                Err(error) if self.bundles.len() > 1 => {
                    return Err(error.context(format!("--bundle {}", path.display())));
                }
                key => key?,
            };
        }
        Ok(bundles)
    }
}

/// At least one recovery bundle, and the operators' keys that decrypt them.
pub(super) struct Bundles {
    all: Vec<Bundle>,
    identities: Vec<Identity>,
}

impl Bundles {
    /// Returns the bundle of the root key that a snapshot names.
    pub(super) fn find(&self, cluster: ClusterId, root: Option<RootLabel>) -> Option<Root<'_>> {
        let fits = |bundle: &&Bundle| bundle.cluster == cluster && label(bundle) == root;
        self.all.iter().find(fits).map(|bundle| Root { bundle, identities: &self.identities })
    }

    /// Tells whether a bundle's root key is later than `root`.
    pub(super) fn has_later(&self, cluster: ClusterId, root: Option<RootLabel>) -> bool {
        let epoch = |label: Option<RootLabel>| label.map(|label| label.epoch);
        self.all.iter().any(|one| one.cluster == cluster && epoch(label(one)) > epoch(root))
    }

    /// Starts decrypting a snapshot file, which errors call `name`.
    pub(super) fn open(&self, path: &Path, name: String) -> anyhow::Result<OpenedSnapshot<'_>> {
        let cannot = || format!("cannot open {name}");
        let file = SavedFile::read(BufReader::new(File::open(path).with_context(cannot)?));
        let file = file.with_context(cannot)?;
        let about = *file.info();
        let Some(root) = self.find(about.cluster, about.root) else {
            let bundle = self.all.iter().find(|bundle| bundle.cluster == about.cluster);
            let bundle = bundle.with_context(|| {
                format!(
                    "{name} belongs to cluster {}, but the recovery bundle belongs to cluster {}",
                    about.cluster, self.all[0].cluster
                )
            })?;
            anyhow::bail!(
                "{name} was saved under root key {}, but the recovery bundle belongs to root key \
                 {}; use the bundle that was current when the snapshot was saved",
                root_key(about.root),
                RootLabel::of(&bundle.command_key)
            );
        };
        let content = file.open(&root.key()?).with_context(cannot)?;
        Ok(OpenedSnapshot { root, about, name, content })
    }
}

/// Returns the label that snapshots under a bundle's root key carry.
fn label(bundle: &Bundle) -> Option<RootLabel> {
    Some(RootLabel::of(&bundle.command_key)).filter(|label| label.epoch != Epoch::FIRST)
}

/// One root key, which is recovered from its bundle for each use.
#[derive(Clone, Copy)]
pub(super) struct Root<'a> {
    bundle: &'a Bundle,
    identities: &'a [Identity],
}

impl Root<'_> {
    pub(super) fn key(self) -> anyhow::Result<OpenKey> {
        self.bundle.recover(self.identities).context("the bundle cannot be decrypted")
    }

    pub(super) fn keyring(self, state: &StateDb) -> anyhow::Result<Keyring> {
        Keyring::open_with_root(&state.latest(), self.key()?, Arena::new(Keyring::SLOTS)?)
            .context("the keys in the snapshot cannot be decrypted")
    }

    /// Returns the incarnation that created this key, if one of the given operators confirmed that
    /// rotation. Whoever has only the root key can forge the state, but not this signature.
    pub(super) fn created_in(self, state: &StateDb) -> anyhow::Result<Option<Incarnation>> {
        let key = &self.bundle.command_key;
        let rotation = RootRotationRecord::load(&state.latest(), &key.epoch)?;
        let Some(rotation) = rotation.filter(|rotation| rotation.keys.command_key == *key) else {
            return Ok(None);
        };
        let message = rotation.order.confirmation(&rotation.keys);
        let is_confirmed = self.identities.iter().any(|identity| {
            rotation.confirmations.iter().any(|one| {
                let public = identity.public_key().operator(one.operator.clone()).signing_key;
                CommandVerifier.verify(&public, &message, &one.signature)
            })
        });
        Ok(is_confirmed.then_some(rotation.order.incarnation))
    }

    /// Returns what the node trusts from its first start. The state must agree with the command key
    /// in the recovery bundle.
    pub(super) fn trust(self, state: &StateDb) -> anyhow::Result<Trust> {
        let (cluster, known) = (cluster(state)?, &self.bundle.command_key);
        ensure!(
            cluster.command_key(known.epoch) == Some(&known.public),
            "the snapshot's command key for epoch {} differs from the recovery bundle's",
            known.epoch
        );
        let genesis_key = *cluster.command_key(Epoch::FIRST).unwrap_or(&known.public);
        Ok(Trust { cluster: cluster.id, genesis_key })
    }
}

/// A saved snapshot, ready to be read and decrypted.
pub(super) struct OpenedSnapshot<'a> {
    pub(super) root: Root<'a>,
    pub(super) about: SnapshotInfo,
    name: String,
    content: SavedReader<BufReader<File>>,
}

impl OpenedSnapshot<'_> {
    /// Verifies the whole snapshot without storing it, and returns its cluster version.
    pub(super) fn verify(mut self) -> anyhow::Result<ClusterVersion> {
        let (me, key) = (saved_by(&self.about), &self.root.bundle.command_key);
        let version = check_saved(&mut self.content, me, key, &CommandVerifier)
            .with_context(|| format!("{} is damaged, or not signed by its cluster", self.name))?;
        self.check_end()?;
        Ok(version)
    }

    /// Verifies the whole snapshot, and opens its state in a new folder.
    pub(super) fn unpack(mut self, folder: &Path) -> anyhow::Result<StateDb> {
        let (me, key) = (saved_by(&self.about), &self.root.bundle.command_key);
        let state = open_saved(&mut self.content, me, key, &CommandVerifier, folder)?;
        self.check_end()?;
        Ok(state)
    }

    /// Checks that the file ends right after the snapshot.
    fn check_end(&mut self) -> anyhow::Result<()> {
        let is_whole = matches!(self.content.read(&mut [0]), Ok(0));
        ensure!(is_whole, "{} is damaged at its end", self.name);
        Ok(())
    }
}

pub(super) fn check_understood(version: ClusterVersion) -> anyhow::Result<()> {
    version.check_understood().context("this release cannot restore the snapshot")
}

pub(super) fn cluster(state: &StateDb) -> anyhow::Result<ClusterRecord> {
    ClusterRecord::load(&state.latest(), &())?.context("the snapshot has no cluster")
}

/// Returns the cluster and incarnation that a snapshot was saved in, for verifying its signature.
/// The verification ignores the node id.
fn saved_by(about: &SnapshotInfo) -> NodeIdentity {
    NodeIdentity { cluster: about.cluster, incarnation: about.incarnation, node: NodeId::FIRST }
}

pub(super) fn describe(about: &SnapshotInfo) -> String {
    let SnapshotInfo { cluster, incarnation, index, saved_ms, .. } = about;
    let saved = humantime::format_rfc3339_seconds(
        std::time::UNIX_EPOCH + std::time::Duration::from_millis(*saved_ms),
    );
    format!(
        "cluster {cluster}, incarnation {incarnation}, up to log entry {index}, saved {saved}, \
         root key {}",
        root_key(about.root)
    )
}

/// Returns the label of a snapshot's root key. Snapshots under the first one carry none.
pub(super) fn root_key(root: Option<RootLabel>) -> String {
    root.map_or_else(|| Epoch::FIRST.to_string(), |label| label.to_string())
}
