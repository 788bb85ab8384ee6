//! Collects the chunks of a peer's snapshot, across any number of interrupted transfers.
//!
//! `work-inbox-<peer>/` has one file for each chunk, named by its digest. A chunk is therefore also
//! useful for the peer's next snapshot, and after a restart. Nothing here is synced: each chunk is
//! verified again when the snapshot is assembled. The file `index` has the snapshot's last index.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::manifest::{Digest, Manifest, Signed};
use super::{Snapshot, SnapshotError, SnapshotStore};
use crate::disk::{self, IoContext};

/// Begins like a work folder's name, so that the previous release deletes an inbox after a
/// rollback.
pub(super) const PREFIX: &str = "work-inbox-";
const INDEX_FILE: &str = "index";

/// A snapshot that a peer is sending. The caller opens only one at a time for each peer.
pub struct Inbox<'a> {
    store: &'a SnapshotStore,
    folder: PathBuf,
    manifest: Manifest,
    signed: Signed,
    /// The newest stored snapshot, and the numbers of its chunks.
    base: Option<Arc<Snapshot>>,
    in_base: BTreeMap<Digest, u64>,
}

impl SnapshotStore {
    /// Returns the concatenated digests of the chunks that a peer need not send. See
    /// [`Snapshot::chunks_not_in`].
    ///
    /// # Errors
    /// [`SnapshotError::Disk`] when the peer's inbox cannot be read.
    pub fn held_chunks(&self, peer: u64) -> Result<Vec<u8>, SnapshotError> {
        let folder = self.inbox_folder(peer);
        let names = if folder.exists() { disk::names(&folder)? } else { Vec::new() };
        let mut held: Vec<_> = names.iter().filter_map(|name| digest_in(name)).flatten().collect();
        held.extend(self.latest().iter().flat_map(|base| base.manifest().digests().flatten()));
        Ok(held)
    }

    /// Starts or resumes receiving a snapshot, and deletes the peer's chunks that are not in it.
    ///
    /// # Errors
    /// As [`Self::receive`].
    pub fn inbox<E>(
        &self,
        peer: u64,
        signed: &[u8],
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<Inbox<'_>, SnapshotError>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (signed, manifest) = self.authenticated(signed, verify)?;
        let (folder, base) = (self.inbox_folder(peer), self.latest());
        fs::create_dir_all(&folder).at("create", &folder)?;
        let needed = numbers(&manifest);
        for name in disk::names(&folder)? {
            let is_needed = digest_in(&name).is_some_and(|digest| needed.contains_key(&digest));
            if !is_needed && name != INDEX_FILE {
                let path = folder.join(name);
                fs::remove_file(&path).at("remove", &path)?;
            }
        }
        write(&folder.join(INDEX_FILE), &manifest.index().to_be_bytes())?;
        let in_base = base.as_ref().map(|base| numbers(base.manifest())).unwrap_or_default();
        Ok(Inbox { store: self, folder, manifest, signed, base, in_base })
    }

    /// Returns the peers that have an inbox.
    ///
    /// # Errors
    /// [`SnapshotError::Disk`] when the folder cannot be read.
    pub fn inboxes(&self) -> Result<Vec<u64>, SnapshotError> {
        let names = disk::names(self.root())?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect())
    }

    /// Deletes a peer's inbox. A running transfer into it fails.
    ///
    /// # Errors
    /// [`SnapshotError::Disk`] when files may remain.
    pub fn discard_inbox(&self, peer: u64) -> Result<(), SnapshotError> {
        remove(&self.inbox_folder(peer))
    }

    /// Deletes the inboxes whose snapshot ends before an entry, or is unknown after a power cut.
    ///
    /// # Errors
    /// As [`Self::discard_inbox`].
    pub fn discard_inboxes_before(&self, index: u64) -> Result<(), SnapshotError> {
        for folder in self.inboxes()?.into_iter().map(|peer| self.inbox_folder(peer)) {
            let stored = disk::read_if_exists(&folder.join(INDEX_FILE))?.unwrap_or_default();
            if stored.try_into().map_or(0, u64::from_be_bytes) < index {
                remove(&folder)?;
            }
        }
        Ok(())
    }

    fn inbox_folder(&self, peer: u64) -> PathBuf {
        self.root().join(format!("{PREFIX}{peer}"))
    }
}

impl Inbox<'_> {
    /// Returns the manifest of the incoming snapshot.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Verifies and stores a chunk. Chunks may come in any order.
    ///
    /// # Errors
    /// [`SnapshotError::Torn`] for a chunk that does not match the manifest.
    pub fn accept(&self, number: u64, chunk: &[u8]) -> Result<(), SnapshotError> {
        let at = self.manifest.chunk(number).filter(|at| at.matches(chunk));
        let at = at.ok_or_else(|| self.signed.torn(&self.manifest, number))?;
        if !self.in_base.contains_key(at.digest) {
            write(&path(&self.folder, at.digest), chunk)?;
        }
        Ok(())
    }

    /// Assembles the snapshot, and durably adds it to the store. The snapshots of the state at
    /// `applied_index` are retained until this one is installed.
    ///
    /// # Errors
    /// [`SnapshotError::Incomplete`] while chunks are missing, others when the disk fails.
    pub fn finish(self, applied_index: u64) -> Result<Arc<Snapshot>, SnapshotError> {
        // A power cut can damage many chunks. All are found now, so one more transfer suffices.
        let chunks = 0..self.manifest.chunks();
        let missing = chunks.filter(|number| !self.has_intact(*number)).count();
        if missing > 0 {
            return Err(SnapshotError::Incomplete { missing });
        }
        let (signed, manifest) = (self.signed.clone(), self.manifest.clone());
        let receiver = self.store.receive_onto(self.base.as_deref(), signed, manifest)?;
        let mut receiver = receiver.replacing_state_at(applied_index);
        while let Some(at) = self.manifest.chunk(receiver.next_chunk()) {
            let path = path(&self.folder, at.digest);
            let chunk = match self.base.as_ref().zip(self.in_base.get(at.digest)) {
                Some((base, number)) => base.chunk(*number)?,
                None => fs::read(&path).at("read", &path)?,
            };
            receiver.accept(receiver.next_chunk(), &chunk)?;
        }
        let snapshot = receiver.finish()?;
        remove(&self.folder)?;
        Ok(snapshot)
    }

    /// Deletes a damaged chunk, so that it is sent again.
    fn has_intact(&self, number: u64) -> bool {
        let Some(at) = self.manifest.chunk(number) else { return false };
        let path = path(&self.folder, at.digest);
        let is_intact = self.in_base.contains_key(at.digest)
            || fs::read(&path).is_ok_and(|chunk| at.matches(&chunk));
        if !is_intact {
            fs::remove_file(&path).ok();
        }
        is_intact
    }
}

/// Writes a file so that no reader sees a part of it.
fn write(path: &Path, contents: &[u8]) -> Result<(), SnapshotError> {
    let partial = path.with_file_name("partial");
    fs::write(&partial, contents).at("write", &partial)?;
    Ok(fs::rename(&partial, path).at("rename", &partial)?)
}

fn remove(folder: &Path) -> Result<(), SnapshotError> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.at("remove", folder)?),
    }
}

fn numbers(manifest: &Manifest) -> BTreeMap<Digest, u64> {
    manifest.digests().zip(0..).collect()
}

fn path(folder: &Path, digest: &[u8]) -> PathBuf {
    folder.join(hex::encode(digest))
}

fn digest_in(name: &str) -> Option<Digest> {
    hex::FromHex::from_hex(name).ok()
}
