//! The node's identity (a small file next to its databases, written once), its join pass and its
//! data folder.
//!
//! The identity pins what the node trusts before it has any state: the cluster id, the key that
//! must sign the first command or snapshot, and the node that initialized the cluster. A join pass
//! adds the certificates that a fresh node needs to connect to its peers. An operator copies the
//! pass from `twinkeep cluster admit` to the node.

use std::fs::{File, TryLockError};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_core::record::{ClusterRecord, NodeRecord};
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::NodeRole;
use twinkeep_files::input;
use twinkeep_files::text::from_toml;
use twinkeep_raft::Pin;
use twinkeep_state::apply::Trust;
use twinkeep_sysmem::file::{create_dir_all, create_new, replace};
use zeroize::Zeroizing;

use crate::incarnations::FIRST_PROFILE;

/// The contents of `identity.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Identity {
    /// The cluster's id, as text.
    cluster: String,
    /// The node's id.
    node: u64,
    /// The cluster incarnation that the node belongs to.
    incarnation: u64,
    /// The command key that was current when the node was admitted, hex.
    genesis_key: String,
    /// The node that initialized the cluster.
    genesis_node: u64,
}

impl Identity {
    /// Creates the identity of a node in the first incarnation.
    pub(crate) fn new(trust: &Trust, node: NodeId, genesis_node: NodeId) -> Self {
        Self {
            cluster: trust.cluster.to_string(),
            node: node.get(),
            incarnation: Incarnation::FIRST.get(),
            genesis_key: hex::encode(trust.genesis_key),
            genesis_node: genesis_node.get(),
        }
    }

    /// Returns the identity of another node of the same cluster.
    pub(crate) fn for_joining_node(&self, node: NodeId) -> Self {
        Self { node: node.get(), ..self.clone() }
    }

    /// Pins the cluster's current command key. Whoever has an earlier root key then cannot give the
    /// node a forged history.
    pub(crate) fn trusting(self, cluster: &ClusterRecord) -> Self {
        let current = cluster.command_key(cluster.epoch);
        Self { genesis_key: current.map_or(self.genesis_key, hex::encode), ..self }
    }

    /// Returns the identity of the first node of a later incarnation of the same cluster.
    pub(crate) fn for_incarnation(&self, incarnation: Incarnation, node: NodeId) -> Self {
        let (incarnation, node) = (incarnation.get(), node.get());
        Self { node, incarnation, genesis_node: node, ..self.clone() }
    }

    /// Returns the cluster.
    pub(crate) fn cluster(&self) -> anyhow::Result<ClusterId> {
        self.cluster.parse().context("cluster")
    }

    /// Returns the node.
    pub(crate) fn node(&self) -> anyhow::Result<NodeId> {
        NodeId::new(self.node).context("node")
    }

    /// Returns the cluster incarnation that the node belongs to.
    pub(crate) fn incarnation(&self) -> anyhow::Result<Incarnation> {
        Incarnation::new(self.incarnation).context("incarnation")
    }

    /// Checks that the identity matches the configured cluster id, and the cluster and node of the
    /// join pass. Otherwise a volume mounted on the wrong machine would impersonate another node.
    pub(crate) fn check_expected(
        &self,
        cluster: Option<ClusterId>,
        pass: Option<&JoinPass>,
    ) -> anyhow::Result<()> {
        let found = self.cluster()?;
        if let Some(expected) = cluster.filter(|expected| *expected != found) {
            bail!("it belongs to cluster {found}, and node.cluster-id is {expected}");
        }
        // A pass from an earlier incarnation does not apply to this one.
        let pass = pass.filter(|pass| pass.identity.incarnation >= self.incarnation);
        let Some(JoinPass { identity: passed, .. }) = pass else { return Ok(()) };
        if (&passed.cluster, passed.node) != (&self.cluster, self.node) {
            bail!(
                "it belongs to node {} of cluster {found}, and join.pass-file is for node {} of \
                 cluster {}; mount the right volume, or join with an empty folder",
                self.node,
                passed.node,
                passed.cluster
            );
        }
        Ok(())
    }

    /// Returns the node that initialized the cluster.
    pub(crate) fn genesis_node(&self) -> anyhow::Result<NodeId> {
        NodeId::new(self.genesis_node).context("genesis-node")
    }

    /// Returns what the node trusts before it has any state.
    pub(crate) fn trust(&self) -> anyhow::Result<Trust> {
        let mut genesis_key = [0; 32];
        hex::decode_to_slice(&self.genesis_key, &mut genesis_key).context("genesis-key")?;
        Ok(Trust { cluster: self.cluster()?, genesis_key })
    }
}

/// The bundle that lets a fresh node join. Valid only with that node's private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct JoinPass {
    /// The node's certificate chain, PEM.
    pub(crate) certificate: String,
    /// The root certificate of the node CA, PEM.
    pub(crate) node_root: String,
    /// The identity that the node will have.
    pub(crate) identity: Identity,
    /// The members when the node was admitted.
    pub(crate) peers: Vec<PinnedPeer>,
}

/// A member that a fresh node trusts before it has any state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct PinnedPeer {
    /// The member's id.
    node: u64,
    /// The member's peer address.
    pub(crate) address: SocketAddr,
    /// The member's host name, in case its address has changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    /// SHA-256 of its certificate's public key, hex.
    spki_sha256: String,
    /// The incarnation that its certificate names.
    incarnation: u64,
    /// Whether the member is a witness, which cannot serve join requests.
    pub(crate) witness: bool,
}

impl PinnedPeer {
    /// Describes a member.
    pub(crate) fn of(record: &NodeRecord) -> Self {
        Self {
            node: record.id.get(),
            address: record.placement.peer_address,
            host: record.peer_host.as_ref().map(ToString::to_string),
            spki_sha256: hex::encode(record.spki_sha256),
            incarnation: record.incarnation.get(),
            witness: record.role == NodeRole::Witness,
        }
    }

    /// Returns the member as Raft's roster pins it.
    pub(crate) fn pin(&self) -> anyhow::Result<Pin> {
        let mut spki_sha256 = [0; 32];
        hex::decode_to_slice(&self.spki_sha256, &mut spki_sha256).context("spki-sha256")?;
        let incarnation = Incarnation::new(self.incarnation).context("incarnation")?;
        Ok(Pin { node: self.id()?, incarnation, spki_sha256 })
    }

    /// Returns the member's id.
    pub(crate) fn id(&self) -> anyhow::Result<NodeId> {
        NodeId::new(self.node).context("node")
    }
}

impl JoinPass {
    /// Serializes the pass in its file format.
    pub(crate) fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(self)
    }

    /// Reads a pass.
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let text = input::text(path)
            .with_context(|| format!("cannot read the pass {}", path.display()))?;
        from_toml(&text).with_context(|| {
            format!("{} is not a join pass; get one with `twinkeep cluster admit`", path.display())
        })
    }
}

/// The node's data folder.
#[derive(Debug, Clone)]
pub(crate) struct DataDir(PathBuf);

impl DataDir {
    /// Opens the folder, and creates it if it is missing.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        create_dir_all(path, 0o700)
            .with_context(|| format!("cannot create the data folder {}", path.display()))?;
        check_private(path).context("the data folder")?;
        let owner = std::fs::metadata(path).context("cannot inspect the data folder")?.uid();
        if owner != rustix::process::geteuid().as_raw() {
            bail!(
                "the data folder {} belongs to another user, who could not read the files that \
                 this command writes: run it as the node's user",
                path.display()
            );
        }
        Ok(Self(path.to_owned()))
    }

    /// Locks the folder against other processes until the returned file is dropped. The databases
    /// have their own locks, but before they exist, a second process would take over the first
    /// one's socket.
    pub(crate) fn lock(&self) -> anyhow::Result<File> {
        self.try_lock()?.with_context(|| {
            format!(
                "the data folder {} is in use by another running twinkeepd: stop that process \
                 first, or give this node its own folder",
                self.0.display()
            )
        })
    }

    /// As [`Self::lock`], but returns `None` if another process holds the lock.
    pub(crate) fn try_lock(&self) -> anyhow::Result<Option<File>> {
        let folder = File::open(&self.0)
            .with_context(|| format!("cannot open the data folder {}", self.0.display()))?;
        match folder.try_lock() {
            Ok(()) => Ok(Some(folder)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", self.0.display()))
            }
        }
    }

    /// Returns the path of one of the node's files or folders.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Tells whether the folder exists and holds a node identity. An I/O error counts as yes,
    /// because it does not show that the file is gone.
    pub(crate) fn has_identity(&self) -> bool {
        !matches!(self.path("identity.toml").try_exists(), Ok(false))
    }

    /// Reads the identity; `None` for a fresh node.
    pub(crate) fn identity(&self) -> anyhow::Result<Option<Identity>> {
        let path = self.path("identity.toml");
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return self.check_fresh().map(|()| None);
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display()));
            }
        };
        let identity: Identity = from_toml(&text).with_context(|| {
            format!("{} is damaged; restore it, or run `twinkeep heal`", path.display())
        })?;
        identity
            .trust()
            .and(identity.node())
            .with_context(|| format!("{} is damaged", path.display()))?;
        Ok(Some(identity))
    }

    /// Rejects a folder with databases but no identity: treating it as fresh would lose the data.
    fn check_fresh(&self) -> anyhow::Result<()> {
        for name in ["log", "state"] {
            let path = self.path(name);
            if path.exists() {
                bail!(
                    "{} exists but {} is missing: this is not a fresh node; restore the file, or \
                     give the node an empty data folder",
                    path.display(),
                    self.path("identity.toml").display()
                );
            }
        }
        Ok(())
    }

    /// Writes the identity, durably.
    pub(crate) fn save_identity(&self, identity: &Identity) -> anyhow::Result<()> {
        let text = toml::to_string(identity).context("cannot encode the identity")?;
        self.write("identity.toml", text.as_bytes())
    }

    /// Saves the profile that the node learns when it initializes or joins. The node may restart
    /// before its state is on disk, and could not reach a distant witness with the default.
    pub(crate) fn save_first_profile(&self, profile: TimingProfile) -> anyhow::Result<()> {
        self.write(FIRST_PROFILE, profile.to_string().as_bytes())
    }

    /// Returns the profile for a node without state. An older data folder may not have it.
    pub(crate) fn first_profile(&self) -> anyhow::Result<TimingProfile> {
        let path = self.path(FIRST_PROFILE);
        let unusable = || format!("cannot read {}", path.display());
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(TimingProfile::Default)
            }
            read => read.with_context(unusable)?.parse().with_context(unusable),
        }
    }

    /// Syncs the folder, which makes renames in it durable.
    pub(crate) fn sync(&self) -> anyhow::Result<()> {
        let synced = File::open(&self.0).and_then(|folder| folder.sync_all());
        synced.with_context(|| format!("cannot sync {}", self.0.display()))
    }

    /// Writes a file atomically and durably, with mode 0600.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let (path, fresh) = (self.path(name), self.path(&format!("{name}.new")));
        replace(&path, &fresh, 0o600, bytes)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Rejects a file or folder that is accessible to anyone but its owner.
pub(crate) fn check_private(path: &Path) -> anyhow::Result<()> {
    const OTHERS: u32 = 0o077;
    let metadata = std::fs::metadata(path);
    let mode = metadata.with_context(|| format!("cannot inspect {}", path.display()))?.mode();
    if mode & OTHERS != 0 {
        bail!(
            "{} is accessible to users other than its owner: run `chmod go= {}`",
            path.display(),
            path.display()
        );
    }
    Ok(())
}

/// Reads a file with a secret, unless other users can open it.
///
/// Group read access is allowed if the group is root or this process's own: Kubernetes (`fsGroup`)
/// and systemd (`LoadCredential`) deliver secrets that way, on mounts where the mode cannot be
/// changed.
pub(crate) fn read_secret(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let cannot = || format!("cannot read {}", path.display());
    let metadata = std::fs::metadata(path).with_context(cannot)?;
    let mut groups = rustix::process::getgroups()?;
    groups.push(rustix::process::getegid());
    let is_own_group =
        metadata.gid() == 0 || groups.iter().any(|gid| gid.as_raw() == metadata.gid());
    if !(is_own_group && metadata.mode() & 0o037 == 0) {
        check_private(path)?;
    }
    input::secret(path).with_context(cannot)
}

/// Durably creates a file with mode 0600. Never overwrites an existing file.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    create_new(path, 0o600, content).with_context(|| format!("cannot create {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_may_be_readable_by_the_process_group_and_nobody_else() {
        use std::os::unix::fs::PermissionsExt as _;

        let file = tempfile::NamedTempFile::new().unwrap();
        for (mode, is_read) in
            [(0o400, true), (0o440, true), (0o640, true), (0o660, false), (0o444, false)]
        {
            std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(read_secret(file.path()).is_ok(), is_read, "{mode:o}");
        }
    }

    fn trust() -> Trust {
        Trust { cluster: ClusterId::from_bytes([7; 16]), genesis_key: [9; 32] }
    }

    #[test]
    fn data_folder_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        let first = data.lock().unwrap();
        let refused = data.lock().unwrap_err().to_string();
        assert!(refused.contains("in use by another running twinkeepd"), "{refused}");
        drop(first);
        data.lock().unwrap();
    }

    #[test]
    fn saved_identity_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        assert_eq!(data.identity().unwrap(), None);
        let identity = Identity::new(&trust(), NodeId::new(3).unwrap(), NodeId::FIRST);
        data.save_identity(&identity).unwrap();
        let read = data.identity().unwrap().unwrap();
        assert_eq!(read, identity);
        assert_eq!(read.trust().unwrap(), trust());
    }

    #[test]
    fn first_profile_is_the_last_one_saved_or_the_default() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        assert_eq!(data.first_profile().unwrap(), TimingProfile::Default);
        for profile in [TimingProfile::WideArea, TimingProfile::Default] {
            data.save_first_profile(profile).unwrap();
            assert_eq!(data.first_profile().unwrap(), profile);
        }
    }

    #[test]
    fn folder_of_another_cluster_or_node_is_refused_by_name() {
        let node = |id| Identity::new(&trust(), NodeId::new(id).unwrap(), NodeId::FIRST);
        let pass = |identity| JoinPass {
            certificate: String::new(),
            node_root: String::new(),
            identity,
            peers: Vec::new(),
        };
        let (own, other) = (ClusterId::from_bytes([7; 16]), ClusterId::from_bytes([8; 16]));
        node(3).check_expected(None, None).unwrap();
        node(3).check_expected(Some(own), Some(&pass(node(3)))).unwrap();

        let refused = |cluster, pass: Option<&JoinPass>| {
            node(3).check_expected(cluster, pass).unwrap_err().to_string()
        };
        let text = refused(Some(other), None);
        assert!(text.contains(&own.to_string()) && text.contains(&other.to_string()), "{text}");
        let text = refused(Some(own), Some(&pass(node(4))));
        assert!(text.contains("join.pass-file is for node 4"), "{text}");
        let foreign = Identity { cluster: other.to_string(), ..node(3) };
        let text = refused(None, Some(&pass(foreign)));
        assert!(text.contains(&format!("for node 3 of cluster {other}")), "{text}");
    }

    #[test]
    fn databases_without_an_identity_are_not_taken_for_a_fresh_node() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        std::fs::create_dir(data.path("state")).unwrap();
        let error = data.identity().unwrap_err().to_string();
        assert!(error.contains("this is not a fresh node"), "{error}");
    }

    #[test]
    fn folder_accessible_to_others_is_refused_with_a_hint() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        for mode in [0o701, 0o710, 0o755] {
            std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(mode)).unwrap();
            let error = format!("{:#}", DataDir::open(dir.path()).unwrap_err());
            assert!(error.contains("run `chmod go= "), "{mode:o}: {error}");
        }
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o700)).unwrap();
        DataDir::open(dir.path()).unwrap();
    }

    #[test]
    fn damaged_identity_is_refused_and_left_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        data.write("identity.toml", b"cluster = \"clu-").unwrap();
        assert!(data.identity().unwrap_err().to_string().contains("is damaged"));
        assert!(data.path("identity.toml").exists());
    }
}
