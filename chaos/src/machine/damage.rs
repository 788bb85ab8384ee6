//! Flips bits in data that a node reads again. A flip in padding or in an obsolete file would go
//! unnoticed.

use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use twinkeep_testkit::crashfs::CrashFs;

/// A RocksDB table file begins with a data block that is longer than this.
const FIRST_BLOCK_BYTES: usize = 24;
/// A write-ahead log is made of blocks of this size, whose last six bytes may be padding.
const WAL_BLOCK_BYTES: usize = 32 << 10;

/// The kind of data to damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Part {
    /// The table files of the state.
    Sst,
    /// The write-ahead log of the Raft log.
    Wal,
    /// The files of the snapshots that the state does not share.
    Snapshot,
    /// The signed manifests of the snapshots.
    Manifest,
    /// The vote, wherever the Raft log has it.
    Vote,
}

/// Flips one bit in each file that holds the part, and returns those files.
pub(super) fn flip(disk: &CrashFs, part: Part, seed: u64) -> anyhow::Result<Vec<String>> {
    let folder = match part {
        Part::Sst => "state",
        Part::Wal | Part::Vote => "log",
        Part::Snapshot | Part::Manifest => "snapshots",
    };
    let (mut random, mut flipped) = (StdRng::seed_from_u64(seed), Vec::new());
    for path in files_below(&disk.path().join(folder))? {
        let kind = path.extension().or(path.file_name()).and_then(|kind| kind.to_str());
        let kind = kind.unwrap_or_default();
        if let Some(offset) = target_offset(part, kind, &fs::read(&path)?, &mut random) {
            let (file, bit) = (path.strip_prefix(disk.path())?, random.random_range(0..8));
            disk.flip(file, offset, bit)?;
            flipped.push(format!("{}, byte {offset}, bit {bit}", file.display()));
        }
    }
    Ok(flipped)
}

/// Returns the offset of the byte to damage, or `None` to skip the file.
fn target_offset(part: Part, kind: &str, bytes: &[u8], random: &mut StdRng) -> Option<usize> {
    let mut below = |end: usize| (end > 0).then(|| random.random_range(0..end));
    match (part, kind) {
        // The vote's key is among the lowest, so that it lies in the first block, which may be
        // compressed.
        (Part::Sst | Part::Vote, "sst") => below(FIRST_BLOCK_BYTES.min(bytes.len())),
        (Part::Snapshot, "sst" | "manifest") => None,
        (Part::Snapshot, _) | (Part::Manifest, "manifest") => below(bytes.len()),
        // The last record may not have been synced, and is dropped as a torn one.
        (Part::Wal, "log") => below((bytes.len() / 2).min(WAL_BLOCK_BYTES - 6)),
        // The row with the key 0x02 (docs/reference/formats.md). In a write batch: a put, the key's
        // length, the key, the value's length, the record's format.
        (Part::Vote, "log") => {
            bytes.windows(6).rposition(|row| matches!(row, [1, 1, 2, 6..64, 1, _])).map(|at| at + 5)
        }
        _ => None,
    }
}

fn files_below(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        match entry?.path() {
            // An unfinished snapshot is deleted at the next start.
            path if path.to_string_lossy().contains("/work-") => {}
            path if path.is_dir() => files.extend(files_below(&path)?),
            path => files.push(path),
        }
    }
    Ok(files)
}
