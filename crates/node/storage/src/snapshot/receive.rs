//! Writes a snapshot's files from its chunks, in order. Uses one chunk of memory.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::manifest::{Manifest, Signed};
use super::store::WorkDir;
use super::{Snapshot, SnapshotError, SnapshotStore};
use crate::disk::{self, IoContext};

/// A snapshot that is being received. Dropping it before [`Self::finish`] deletes its files.
pub struct Receiver<'a> {
    store: &'a SnapshotStore,
    work: WorkDir,
    manifest: Manifest,
    signed: Signed,
    next: u64,
    /// The chunks of the files that were taken from another snapshot.
    shared: BTreeSet<u64>,
    /// The last applied index of this node's state.
    applied_index: u64,
    /// The file that the last chunk went to.
    open: Option<(String, File)>,
}

impl SnapshotStore {
    /// Starts receiving a snapshot. `signed` is the encoding of the sender's [`Snapshot::signed`].
    /// `verify` checks the signature before any chunk is accepted.
    ///
    /// # Errors
    /// [`SnapshotError::Manifest`] if `signed` is not a manifest of this cluster,
    /// [`SnapshotError::Signature`] with the error of `verify`, others when the disk fails.
    pub fn receive<E>(
        &self,
        signed: &[u8],
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<Receiver<'_>, SnapshotError>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (signed, manifest) = self.authenticated(signed, verify)?;
        self.receive_onto(None, signed, manifest)
    }

    pub(super) fn authenticated<E>(
        &self,
        signed: &[u8],
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(Signed, Manifest), SnapshotError>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (signed, manifest) = Signed::decode(signed)?;
        manifest.check_cluster(self.cluster())?;
        signed.authenticate(&manifest, verify)?;
        Ok((signed, manifest))
    }

    /// Takes the files that are the same in `held` from there, and skips their chunks.
    pub(super) fn receive_onto(
        &self,
        held: Option<&Snapshot>,
        signed: Signed,
        manifest: Manifest,
    ) -> Result<Receiver<'_>, SnapshotError> {
        let work = self.work_dir();
        std::fs::create_dir(work.path()).at("create", work.path())?;
        let shared = manifest.shared_with(held.map(Snapshot::manifest));
        for (name, held) in shared.names.iter().filter_map(|name| Some((name, held?))) {
            disk::link_or_copy(&held.folder().join(name), &work.path().join(name))?;
        }
        // Empty files have no chunks, but RocksDB requires them to exist.
        for path in manifest.empty_files().map(|name| work.path().join(name)) {
            File::create(&path).and_then(|file| file.sync_all()).at("create", &path)?;
        }
        let mut receiver = Receiver {
            store: self,
            work,
            manifest,
            signed,
            next: 0,
            shared: shared.chunks,
            applied_index: u64::MAX,
            open: None,
        };
        receiver.skip_shared();
        Ok(receiver)
    }
}

impl Receiver<'_> {
    /// Returns the manifest of the incoming snapshot.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Sets the applied index of the state that this snapshot will replace. Until the snapshot is
    /// installed, the snapshots of that state are retained.
    #[must_use]
    pub fn replacing_state_at(self, applied_index: u64) -> Self {
        Self { applied_index, ..self }
    }

    /// Returns the number of the next expected chunk.
    #[must_use]
    pub fn next_chunk(&self) -> u64 {
        self.next
    }

    /// Returns the length of the next chunk in bytes; `None` when all chunks have arrived.
    pub(super) fn next_len(&self) -> Option<usize> {
        self.manifest.chunk(self.next).map(|at| at.len)
    }

    /// Verifies and writes the next chunk.
    ///
    /// # Errors
    /// [`SnapshotError::OutOfOrder`] for another chunk, [`SnapshotError::Torn`] for a chunk that
    /// does not match the manifest. The correct chunk can still be sent afterwards.
    pub fn accept(&mut self, number: u64, chunk: &[u8]) -> Result<(), SnapshotError> {
        let at = self.manifest.chunk(number).filter(|_| number == self.next);
        let Some(at) = at else {
            return Err(SnapshotError::OutOfOrder { expected: self.next, found: number });
        };
        if !at.matches(chunk) {
            return Err(self.signed.torn(&self.manifest, number));
        }
        let path = self.work.path().join(at.file);
        let file = match self.open.take() {
            Some((name, file)) if name == at.file => file,
            _ => File::create_new(&path).at("create", &path)?,
        };
        file.write_all_at(chunk, at.offset).at("write", &path)?;
        if at.ends(&self.manifest) {
            file.sync_all().at("sync", &path)?;
        } else {
            self.open = Some((at.file.to_owned(), file));
        }
        self.next += 1;
        self.skip_shared();
        Ok(())
    }

    fn skip_shared(&mut self) {
        while self.shared.contains(&self.next) {
            self.next += 1;
        }
    }

    /// Durably adds the complete snapshot to the store.
    ///
    /// # Errors
    /// [`SnapshotError::OutOfOrder`] while chunks are missing, others when the disk fails.
    pub fn finish(self) -> Result<Arc<Snapshot>, SnapshotError> {
        let (chunks, found) = (self.manifest.chunks(), self.next);
        if found != chunks {
            return Err(SnapshotError::OutOfOrder { expected: found, found: chunks });
        }
        // Each file was synced when it was complete; this syncs their directory entries.
        disk::sync_dir(self.work.path())?;
        let (manifest, signed) = (self.manifest.clone(), self.signed.clone());
        self.store.adopt(self.work.path(), manifest, signed, self.applied_index)
    }
}
