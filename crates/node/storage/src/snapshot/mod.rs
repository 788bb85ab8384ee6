//! Snapshots: checkpoints of the state with a signed manifest.
//!
//! A snapshot is a folder with the files of a RocksDB checkpoint and a file `manifest`, which holds
//! the cluster id, the last log index, and the SHA-256 of every chunk of every file. A data node
//! signs the manifest. A node without keys (the witness) stores and forwards the manifest and files
//! unchanged. RocksDB opens no file of a snapshot until the signature and all checksums are
//! verified ([`crate::StateDb::install`]).
//!
//! A snapshot is renamed to its final name, which starts with its last index, after all of its
//! files are synced. The newest [`KEPT`] snapshots are retained. An older snapshot that is still
//! being read is deleted when the reader finishes.
//!
//! SST files are hard links shared by the state and its snapshots. A snapshot is therefore cheap,
//! and protects against a torn write but not against a bad sector. A bad sector is detected by its
//! checksum when the snapshot is read, and is recorded ([`SnapshotStore::damage`]).

mod build;
mod chunks;
mod inbox;
mod manifest;
mod receive;
mod store;
mod stream;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use twinkeep_core::state::Fault;

pub use self::chunks::Chunks;
pub use self::inbox::Inbox;
pub use self::manifest::{CHUNK_BYTES, InvalidManifest, Manifest, Signed};
pub use self::receive::Receiver;
pub use self::store::{KEPT, SnapshotStore};
pub use self::stream::check_saved;

use crate::disk::DiskError;
use crate::engine;
use crate::state;

/// The name of the signed manifest in a snapshot's folder.
const MANIFEST_FILE: &str = "manifest";

/// Why a snapshot could not be built, stored or used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The manifest is invalid.
    #[error("the manifest is invalid")]
    Manifest(#[from] InvalidManifest),
    /// The signature is not from an authorized node.
    #[error("the signature of snapshot {name} is invalid")]
    Signature {
        /// The snapshot.
        name: String,
        /// The verifier's error.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// A file of the snapshot does not match the manifest.
    #[error("snapshot {name} is torn: chunk {chunk} ({file}) does not match the signed manifest")]
    Torn {
        /// The snapshot.
        name: String,
        /// The file.
        file: String,
        /// The chunk's number, counted across all files.
        chunk: u64,
    },
    /// A chunk arrived out of order.
    #[error("received chunk {found}, expected chunk {expected}")]
    OutOfOrder {
        /// The expected chunk.
        expected: u64,
        /// The chunk that arrived.
        found: u64,
    },
    /// A transfer ended before all chunks had arrived.
    #[error("the transfer ended without {missing} chunks; the next one resumes it")]
    Incomplete {
        /// The number of chunks.
        missing: usize,
    },
    /// The state is empty: there is nothing to take a snapshot of.
    #[error("nothing was applied yet")]
    Empty,
    /// Signing the manifest failed.
    #[error("the manifest could not be signed")]
    Signing(#[source] Box<dyn Error + Send + Sync>),
    /// RocksDB could not write the checkpoint.
    #[error("rocksdb could not write a checkpoint")]
    Checkpoint(#[from] engine::Error),
    /// The checkpoint cannot be opened.
    #[error("the checkpoint cannot be opened")]
    Open(#[from] state::OpenError),
    /// The checkpoint cannot be read.
    #[error("the checkpoint cannot be read")]
    Read(#[from] Fault),
    /// A file operation failed.
    #[error("a file of the snapshot is not usable")]
    Disk(#[from] DiskError),
    /// The stream that a saved snapshot is written to or read from failed.
    #[error("the saved snapshot cannot be written or read")]
    Stream(#[from] io::Error),
}

/// A snapshot on this disk.
pub struct Snapshot {
    folder: PathBuf,
    manifest: Manifest,
    signed: Signed,
    /// Set once newer snapshots replace this one. The folder is deleted when the last reference is
    /// dropped.
    retired: AtomicBool,
    /// The first chunk that failed verification.
    torn_chunk: OnceLock<u64>,
    /// Caches [`crate::StateDb::scrubbed_in`].
    pub(crate) scrubbed: OnceLock<u64>,
}

impl Snapshot {
    /// Returns the manifest. Trust it only after [`Self::authenticate`].
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the signed manifest, to be forwarded verbatim.
    #[must_use]
    pub fn signed(&self) -> &Signed {
        &self.signed
    }

    /// Verifies the manifest's signature with `verify`.
    ///
    /// # Errors
    /// [`SnapshotError::Signature`] with the error of `verify`.
    pub fn authenticate<E>(
        &self,
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), SnapshotError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.signed.authenticate(&self.manifest, verify)
    }

    /// Reads every file and compares it with the manifest.
    ///
    /// # Errors
    /// [`SnapshotError::Torn`] names the first file that differs.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        Chunks::of(self, 0).try_for_each(|chunk| chunk.map(drop))
    }

    /// Tells whether the files remain only because the snapshot is still in use.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn new(folder: PathBuf, manifest: Manifest, signed: Signed) -> Self {
        let (torn_chunk, scrubbed) = (OnceLock::new(), OnceLock::new());
        Self { folder, manifest, signed, retired: false.into(), torn_chunk, scrubbed }
    }

    fn torn(&self, chunk: u64) -> SnapshotError {
        self.signed.torn(&self.manifest, chunk)
    }

    fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if self.is_retired() {
            store::remove_folder(&self.folder);
        }
    }
}

#[cfg(test)]
mod tests;
