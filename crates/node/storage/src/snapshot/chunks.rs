//! Reads a snapshot chunk by chunk, and verifies each chunk against the manifest.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;

use super::manifest::Digest;
use super::{Snapshot, SnapshotError};
use crate::disk::IoContext;

/// An iterator over a snapshot's chunks, in order. Uses one chunk of memory.
pub struct Chunks<'a> {
    snapshot: &'a Snapshot,
    next: u64,
    /// The file that the last chunk came from.
    open: Option<(String, File)>,
}

impl<'a> Chunks<'a> {
    pub(super) fn of(snapshot: &'a Snapshot, from: u64) -> Self {
        Self { snapshot, next: from, open: None }
    }

    fn read(&mut self, number: u64) -> Result<Vec<u8>, SnapshotError> {
        let manifest = self.snapshot.manifest();
        let at = manifest.chunk(number).expect("the chunk number is in range");
        let path = self.snapshot.folder().join(at.file);
        let file = match self.open.take() {
            Some((name, file)) if name == at.file => file,
            _ => match File::open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Err(self.record_torn(number));
                }
                opened => opened.at("open", &path)?,
            },
        };
        let mut chunk = vec![0; at.len];
        let read = file.read_exact_at(&mut chunk, at.offset);
        let is_short = read.as_ref().is_err_and(|e| e.kind() == ErrorKind::UnexpectedEof);
        // An unreadable sector leaves a chunk that fails its checksum, and is treated like any
        // other corruption.
        if is_short || !at.matches(&chunk) {
            return Err(self.record_torn(number));
        }
        read.at("read", &path)?;
        self.open = Some((at.file.to_owned(), file));
        Ok(chunk)
    }

    fn record_torn(&self, number: u64) -> SnapshotError {
        self.snapshot.torn_chunk.get_or_init(|| number);
        self.snapshot.torn(number)
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<Vec<u8>, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let number = self.next;
        if number >= self.snapshot.manifest().chunks() {
            return None;
        }
        self.next += 1;
        Some(self.read(number))
    }
}

impl Snapshot {
    /// Reads the chunks starting at number `from`; 0 is the first.
    #[must_use]
    pub fn chunks(&self, from: u64) -> Chunks<'_> {
        Chunks::of(self, from)
    }

    /// Returns the numbers of the chunks that a receiver needs, given its
    /// [`super::SnapshotStore::held_chunks`].
    #[must_use]
    pub fn chunks_not_in(&self, held: &[u8]) -> Vec<u64> {
        let held: BTreeSet<&Digest> = held.as_chunks().0.iter().collect();
        let all = self.manifest().digests().zip(0..);
        all.filter(|(digest, _)| !held.contains(digest)).map(|(_, number)| number).collect()
    }

    /// Reads one chunk, for a sender that cannot hold a borrow while it waits.
    ///
    /// # Errors
    /// [`SnapshotError::Torn`] if the file does not match the signed manifest,
    /// [`SnapshotError::OutOfOrder`] if there is no such chunk.
    pub fn chunk(&self, number: u64) -> Result<Vec<u8>, SnapshotError> {
        let expected = self.manifest().chunks();
        if number >= expected {
            return Err(SnapshotError::OutOfOrder { expected, found: number });
        }
        Chunks::of(self, number).read(number)
    }
}
