//! Takes a snapshot of the state.

use std::error::Error;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use super::manifest::{self, CHUNK_BYTES, Manifest, Origin, Signed};
use super::{Snapshot, SnapshotError, SnapshotStore};
use crate::disk::{self, DiskError, IoContext};
use crate::identity::Identity;
use crate::state::StateDb;

impl SnapshotStore {
    /// Takes a snapshot of the state, and signs its manifest with `sign`. Uses one chunk of memory.
    ///
    /// Entries may be applied concurrently. The snapshot's last index is read from the checkpoint
    /// itself, so the data and the index are from the same point in time.
    ///
    /// # Errors
    /// [`SnapshotError::Empty`] before anything was applied, [`SnapshotError::Signing`] with the
    /// error of `sign`, others when RocksDB or the disk fails. No files are left behind then.
    pub fn build<E>(
        &self,
        state: &StateDb,
        node: Identity,
        cluster_version: u32,
        sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, E>,
    ) -> Result<Arc<Snapshot>, SnapshotError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        // A node may serve before it has read its whole state, but must not sign what it has not
        // read.
        state.verify()?;
        // RocksDB creates the checkpoint's folder itself.
        let work = self.work_dir();
        let folder = work.path();
        state.checkpoint(folder)?;
        let applied = state.applied_in(folder)?.ok_or(SnapshotError::Empty)?;
        let files = list(folder, self.latest().as_deref())?;
        let Identity { cluster, node } = node;
        let origin = Origin { cluster, node, cluster_version, applied };
        let manifest = Manifest::new(origin, files);
        let bytes = manifest.encode();
        let signature = sign(&bytes).map_err(|e| SnapshotError::Signing(e.into()))?;
        let applied_index = manifest.index();
        self.adopt(folder, manifest, Signed::new(bytes, signature), applied_index)
    }
}

/// Syncs and hashes the files that belong into a snapshot; removes the others. Files that are
/// shared with the `previous` snapshot are not read again.
fn list(folder: &Path, previous: Option<&Snapshot>) -> Result<Vec<manifest::File>, DiskError> {
    let known = previous.map(|previous| previous.manifest().sst_files()).unwrap_or_default();
    let mut files = Vec::new();
    for name in disk::names(folder)? {
        let path = folder.join(&name);
        // A name alone proves nothing: the previous snapshot may be another node's.
        let is_shared = previous.is_some_and(|old| is_same_file(&old.folder().join(&name), &path));
        if let Some(&file) = known.get(name.as_str()).filter(|_| is_shared) {
            files.push(file.clone());
        } else if manifest::is_checkpoint_file(&name) {
            files.push(hash(name, &path)?);
            disk::sync_file(&path)?;
        } else {
            fs::remove_file(&path).at("remove", &path)?;
        }
    }
    Ok(files)
}

/// Tells whether two paths are hard links to one file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    id(one).is_some_and(|one| id(other) == Some(one))
}

fn hash(name: String, path: &Path) -> Result<manifest::File, DiskError> {
    let mut file = File::open(path).at("open", path)?;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    let (mut bytes, mut digests) = (0, Vec::new());
    loop {
        chunk.clear();
        let read = (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).at("read", path)?;
        if read == 0 {
            return Ok(manifest::File { name, bytes, digests });
        }
        bytes += read as u64;
        digests.extend_from_slice(manifest::digest_of(&chunk).as_ref());
    }
}
