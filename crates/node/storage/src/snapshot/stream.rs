//! A snapshot as a single byte stream, which is the content of a saved snapshot.
//!
//! | size | field                                                      |
//! |-----:|------------------------------------------------------------|
//! | 4    | n, u32 big-endian, at most 64 MiB                          |
//! | n    | signed manifest, see [`super::Signed::encode`]             |
//! |      | chunks, in the manifest's order; each as long as it says   |
//!
//! Bytes after the last chunk are not read.

use std::error::Error;
use std::io::{Read, Write};
use std::sync::Arc;

use twinkeep_core::id::ClusterId;

use super::manifest::MANIFEST_BYTES_MAX;
use super::{InvalidManifest, Manifest, Signed, Snapshot, SnapshotError, SnapshotStore};

impl Snapshot {
    /// Writes the snapshot, and verifies each chunk against the manifest. Uses one chunk of memory.
    ///
    /// # Errors
    /// [`SnapshotError::Torn`] for a file that does not match the manifest,
    /// [`SnapshotError::Stream`] when `out` fails.
    pub fn write_to(&self, out: &mut impl Write) -> Result<(), SnapshotError> {
        let signed = self.signed().encode();
        let len = u32::try_from(signed.len()).expect("a manifest has at most 64 MiB");
        out.write_all(&len.to_be_bytes())?;
        out.write_all(&signed)?;
        for chunk in self.chunks(0) {
            out.write_all(&chunk?)?;
        }
        Ok(())
    }
}

impl SnapshotStore {
    /// Imports a snapshot that [`Snapshot::write_to`] wrote. Uses one chunk of memory.
    ///
    /// # Errors
    /// As [`SnapshotStore::receive`] and [`super::Receiver`]; [`SnapshotError::Stream`] when
    /// `input` fails or ends early.
    pub fn read_from<E>(
        &self,
        input: &mut impl Read,
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<Arc<Snapshot>, SnapshotError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let mut receiver = self.receive(&signed_manifest(input)?, verify)?;
        let mut chunk = Vec::new();
        while let Some(len) = receiver.next_len() {
            chunk.resize(len, 0);
            input.read_exact(&mut chunk)?;
            receiver.accept(receiver.next_chunk(), &chunk)?;
        }
        receiver.finish()
    }
}

/// Verifies the whole output of [`Snapshot::write_to`] against its signed manifest, without storing
/// it. Uses one chunk of memory.
///
/// # Errors
/// As [`SnapshotStore::read_from`], except for disk errors.
pub fn check_saved<E>(
    input: &mut impl Read,
    cluster: ClusterId,
    verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
) -> Result<Manifest, SnapshotError>
where
    E: Into<Box<dyn Error + Send + Sync>>,
{
    let (signed, manifest) = Signed::decode(&signed_manifest(input)?)?;
    manifest.check_cluster(cluster)?;
    signed.authenticate(&manifest, verify)?;
    let (mut chunk, mut number) = (Vec::new(), 0);
    while let Some(at) = manifest.chunk(number) {
        chunk.resize(at.len, 0);
        input.read_exact(&mut chunk)?;
        if !at.matches(&chunk) {
            return Err(signed.torn(&manifest, number));
        }
        number += 1;
    }
    Ok(manifest)
}

fn signed_manifest(input: &mut impl Read) -> Result<Vec<u8>, SnapshotError> {
    let mut len = [0; 4];
    input.read_exact(&mut len)?;
    let (found, max) = (u32::from_be_bytes(len) as usize, MANIFEST_BYTES_MAX);
    if found > max {
        return Err(InvalidManifest::TooLarge { what: "bytes of manifest", found, max }.into());
    }
    let mut signed = vec![0; found];
    input.read_exact(&mut signed)?;
    Ok(signed)
}
