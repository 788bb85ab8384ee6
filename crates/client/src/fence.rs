//! Fences off nodes of another cluster or of an older incarnation.
//!
//! After permanent quorum loss, operators force a recovery, which starts a new *incarnation* of the
//! cluster. The nodes left behind must not serve callers, even if they return unaware of the
//! recovery. The client therefore remembers the cluster and the newest incarnation that it has
//! seen, and refuses all others.
//!
//! A node's endpoint certificate names its cluster, node id and incarnation
//! (`spiffe://<cluster>/node/<id>/<incarnation>`), signed by the endpoint CA. The client checks it
//! in each handshake, before presenting its own certificate. When it sees a newer incarnation, it
//! replaces its existing connections ([`crate::probe`]).
//!
//! This state survives a restart only if the client has a memory file, which has three lines:
//!
//! ```text
//! twinkeep-client-memory 1
//! cluster clu-00112233445566778899aabbccddeeff
//! incarnation 2
//! ```
//!
//! Several processes may share the file, and it holds no secret. Write access to it allows only
//! locking the client out of its cluster, or making it forget a recovery.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tokio::sync::watch;
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_files::input;
use twinkeep_pki::{EndpointTrust, Fenced, Identity};
use twinkeep_sysmem::draft::{Draft, Existing};

/// First line of the file. The number is the format version.
const TITLE: &str = "twinkeep-client-memory 1";
/// Maximum file size in bytes. A valid file has fewer than 100.
const FILE_BYTES_MAX: u64 = 1024;

/// One incarnation of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClusterIncarnation {
    pub(crate) cluster: ClusterId,
    pub(crate) incarnation: Incarnation,
}

/// Why a memory file cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("it cannot be read")]
    Io(#[from] io::Error),
    #[error("it is not a regular file")]
    NotAFile,
    #[error("expected three lines: `{TITLE}`, `cluster clu-…`, `incarnation NUMBER`")]
    Text,
}

/// Tracks the newest incarnation seen, and refuses nodes that do not belong to it.
#[derive(Debug)]
pub(crate) struct IncarnationFence {
    current: Mutex<Option<ClusterIncarnation>>,
    file: Option<PathBuf>,
    /// The newest incarnation, or 0 before the first. The probe task watches it to replace older
    /// connections.
    newest: watch::Sender<u64>,
}

impl IncarnationFence {
    /// Creates a fence that is kept only in memory.
    pub(crate) fn in_memory() -> Self {
        Self { current: Mutex::new(None), file: None, newest: watch::Sender::new(0) }
    }

    /// Loads a fence from a memory file. A missing file means that no cluster has been seen.
    pub(crate) fn load(file: PathBuf) -> Result<Self, LoadError> {
        let current = read(&file)?;
        let newest = watch::Sender::new(current.map_or(0, |seen| seen.incarnation.get()));
        Ok(Self { current: Mutex::new(current), file: Some(file), newest })
    }

    /// Returns the cluster and the newest incarnation seen.
    pub(crate) fn current(&self) -> Option<ClusterIncarnation> {
        *self.current.lock()
    }

    /// Subscribes to the newest incarnation, which is 0 before the first handshake.
    pub(crate) fn newest(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    fn publish(&self, seen: ClusterIncarnation) {
        self.newest.send_replace(seen.incarnation.get());
        let Some(file) = &self.file else { return };
        // This blocks the handshake, once per incarnation, so that no node is called before its
        // incarnation is stored. A disk error must not lock the client out of its cluster.
        if let Err(error) = write(file, seen) {
            let file = file.display();
            tracing::warn!(%file, %error, "cannot store the cluster's incarnation");
        }
    }
}

impl EndpointTrust for IncarnationFence {
    fn admit(&self, endpoint: &Identity) -> Result<(), Fenced> {
        let Identity::Node { cluster, incarnation, .. } = *endpoint else { return Ok(()) };
        let mut current = self.current.lock();
        if let Some(known) = *current {
            if cluster != known.cluster {
                return Err(Fenced::OtherCluster { found: cluster, known: known.cluster });
            }
            if incarnation < known.incarnation {
                let newest = known.incarnation;
                return Err(Fenced::OldIncarnation { found: incarnation, newest });
            }
            if incarnation == known.incarnation {
                return Ok(());
            }
        }
        let seen = ClusterIncarnation { cluster, incarnation };
        *current = Some(seen);
        self.publish(seen);
        Ok(())
    }
}

fn read(file: &Path) -> Result<Option<ClusterIncarnation>, LoadError> {
    match fs::metadata(file) {
        Ok(found) if !found.is_file() => Err(LoadError::NotAFile),
        Ok(found) if found.len() > FILE_BYTES_MAX => Err(LoadError::Text),
        Ok(_) => parse(&input::text(file)?).map(Some).ok_or(LoadError::Text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn parse(text: &str) -> Option<ClusterIncarnation> {
    let mut lines = text.lines();
    if lines.next()? != TITLE {
        return None;
    }
    let cluster = lines.next()?.strip_prefix("cluster ")?.parse().ok()?;
    let incarnation = lines.next()?.strip_prefix("incarnation ")?.parse().ok()?;
    let seen = ClusterIncarnation { cluster, incarnation };
    lines.next().is_none().then_some(seen)
}

/// Stores an incarnation, unless another process has already stored a newer one.
fn write(file: &Path, seen: ClusterIncarnation) -> io::Result<()> {
    // Lock a separate file, because the memory file itself is replaced.
    let mut lock = file.as_os_str().to_owned();
    lock.push(".lock");
    let draft = Draft::create(file, 0o666)?;
    let lock = File::options().append(true).create(true).open(lock)?;
    lock.lock()?;
    let newer = |known: ClusterIncarnation| {
        known.cluster == seen.cluster && known.incarnation > seen.incarnation
    };
    if read(file).ok().flatten().is_some_and(newer) {
        return Ok(());
    }
    let ClusterIncarnation { cluster, incarnation } = seen;
    let text = format!("{TITLE}\ncluster {cluster}\nincarnation {incarnation}\n");
    draft.commit(text.as_bytes(), Existing::Replace)
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::NodeId;

    use super::*;

    const OURS: ClusterId = ClusterId::from_bytes([7; 16]);

    fn node(cluster: ClusterId, incarnation: u64) -> Identity {
        let incarnation = Incarnation::new(incarnation).unwrap();
        Identity::Node { cluster, node: NodeId::FIRST, incarnation }
    }

    #[test]
    fn older_incarnation_and_other_cluster_are_refused_and_newer_is_accepted() {
        let fence = IncarnationFence::in_memory();
        let newest = fence.newest();
        fence.admit(&node(OURS, 2)).unwrap();
        fence.admit(&node(OURS, 2)).unwrap();
        assert!(matches!(fence.admit(&node(OURS, 1)), Err(Fenced::OldIncarnation { .. })));
        let other = ClusterId::from_bytes([8; 16]);
        for incarnation in [1, 2, 3] {
            let refused = fence.admit(&node(other, incarnation));
            assert!(matches!(refused, Err(Fenced::OtherCluster { .. })), "{refused:?}");
        }
        fence.admit(&node(OURS, 3)).unwrap();
        assert!(matches!(fence.admit(&node(OURS, 2)), Err(Fenced::OldIncarnation { .. })));
        assert_eq!(*newest.borrow(), 3);
    }

    #[test]
    fn memory_file_keeps_the_newest_incarnation_of_two_writers() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("memory");
        let (one, other) = (
            IncarnationFence::load(file.clone()).unwrap(),
            IncarnationFence::load(file.clone()).unwrap(),
        );
        assert_eq!(one.current(), None);
        one.admit(&node(OURS, 3)).unwrap();
        // The second process sees an old node, without having read the first process's update.
        other.admit(&node(OURS, 2)).unwrap();
        let third = IncarnationFence::load(file).unwrap();
        assert_eq!(third.current().unwrap().incarnation.get(), 3);
        assert!(third.admit(&node(OURS, 2)).is_err());
    }

    #[test]
    fn malformed_memory_file_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("memory");
        let good = format!("{TITLE}\ncluster {OURS}\nincarnation 4\n");
        fs::write(&file, &good).unwrap();
        assert_eq!(
            IncarnationFence::load(file.clone()).unwrap().current().unwrap().incarnation.get(),
            4
        );
        for bad in [
            String::new(),
            good.replace(" 1\n", " 2\n"),
            good.replace(" 4", " 0"),
            good.replace(" 4", " -1"),
            good.replace("clu-", "key-"),
            good.clone() + "more\n",
            good.replace("incarnation 4\n", ""),
            good.clone() + &" ".repeat(2000),
        ] {
            fs::write(&file, &bad).unwrap();
            assert!(matches!(IncarnationFence::load(file.clone()), Err(LoadError::Text)), "{bad}");
        }
    }

    #[test]
    fn write_error_does_not_lock_the_client_out() {
        let folder = tempfile::tempdir().unwrap();
        let fence = IncarnationFence::load(folder.path().join("nowhere/memory")).unwrap();
        fence.admit(&node(OURS, 1)).unwrap();
        assert!(fence.current().is_some());
    }
}
