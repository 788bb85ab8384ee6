//! Finds valid records that RocksDB would drop, by parsing its write-ahead log (WAL) directly.
//!
//! Point-in-time recovery replays up to the first bad record and silently drops the rest. That is
//! correct for a torn tail, but a corrupt byte in the middle would lose acknowledged votes and
//! entries. The two cases can be distinguished because [`super::writer`] syncs each batch before it
//! writes the next: **only the last record can be unsynced**. So after a recovery that ended at
//! sequence number `L`:
//!
//! - fragments of one record that starts at `L + 1` are the last write, torn by a power cut;
//! - the start of a record beyond `L + 1`, or a complete record at `L + 1`, was written after the
//!   bad region had been synced, so acknowledged data is corrupt. Such a record is *stranded*.
//!
//! This module cannot detect corruption of the very last record, or a WAL truncated at a record
//! boundary. [`super::mark`] and [`super::LogDb::check_applied`] cover those cases.
//!
//! The format is RocksDB's (`db/log_format.h`, `db/write_batch.cc` of 11.8): blocks of 32 KiB, with
//! fragments that never cross a block boundary:
//!
//! | offset | size | field                                                             |
//! |-------:|-----:|-------------------------------------------------------------------|
//! | 0      | 4    | CRC32C of type and payload, masked, little-endian                 |
//! | 4      | 2    | length of the payload, little-endian                              |
//! | 6      | 1    | type: 1 whole, 2 first, 3 middle, 4 last                          |
//! | 7      | n    | payload; a record opens with the sequence number of its first row, |
//! |        |      | 8, and the number of rows, 4, little-endian                       |

use std::fs;
use std::path::{Path, PathBuf};

use crate::disk::{self, DiskError, IoContext};

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// Sequence number and row count.
const BATCH_HEAD_BYTES: usize = 12;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// A valid record that follows an unreadable region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stranded {
    /// The file that holds it.
    pub(super) file: PathBuf,
    /// The byte offset in the file.
    pub(super) offset: usize,
    /// Its sequence number.
    pub(super) sequence: u64,
}

/// Searches the WALs of `db` for a record that was dropped by a recovery up to sequence number
/// `recovered`.
pub(super) fn stranded(db: &Path, recovered: u64) -> Result<Option<Stranded>, DiskError> {
    for name in disk::names(db)?.iter().filter(|name| name.ends_with(".log")) {
        let file = db.join(name);
        let bytes = fs::read(&file).at("read", &file)?;
        if let Some((offset, sequence)) = find(&bytes, recovered) {
            return Ok(Some(Stranded { file, offset, sequence }));
        }
    }
    Ok(None)
}

/// Returns the offset and sequence number of the first record that recovery dropped.
fn find(wal: &[u8], recovered: u64) -> Option<(usize, u64)> {
    let next = recovered.saturating_add(1);
    let mut offset = 0;
    while offset < wal.len() {
        let Some(fragment) = Fragment::at(wal, offset) else {
            // Length fields cannot be trusted after a corrupt region, so try every offset.
            offset += 1;
            continue;
        };
        if let Some(batch) = fragment.batch(wal, offset)
            && (batch.sequence > next || (batch.sequence == next && batch.is_whole))
        {
            return Some((offset, batch.sequence));
        }
        offset += HEADER_BYTES + fragment.payload.len();
    }
    None
}

struct BatchHead {
    sequence: u64,
    /// Whether the batch is non-empty and fits in this one fragment.
    is_whole: bool,
}

struct Fragment<'a> {
    kind: u8,
    payload: &'a [u8],
}

impl<'a> Fragment<'a> {
    /// Reads the fragment at an offset, if a valid one begins there.
    fn at(wal: &'a [u8], offset: usize) -> Option<Self> {
        let block_end = (offset / BLOCK_BYTES + 1) * BLOCK_BYTES;
        let block = &wal[offset..block_end.min(wal.len())];
        let (&[c0, c1, c2, c3, l0, l1, kind], rest) = block.split_first_chunk::<HEADER_BYTES>()?;
        if !(WHOLE..=LAST).contains(&kind) {
            return None;
        }
        let payload = rest.get(..usize::from(u16::from_le_bytes([l0, l1])))?;
        let sum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload);
        (mask(sum) == u32::from_le_bytes([c0, c1, c2, c3])).then_some(Self { kind, payload })
    }

    /// Returns the head of the write batch that begins with this fragment, if one does.
    ///
    /// A first fragment at the end of a block can be shorter than the head, which then continues in
    /// the next fragment.
    fn batch(&self, wal: &[u8], offset: usize) -> Option<BatchHead> {
        let mut head = self.payload[..self.payload.len().min(BATCH_HEAD_BYTES)].to_vec();
        if self.kind == FIRST && head.len() < BATCH_HEAD_BYTES {
            let next = Fragment::at(wal, offset + HEADER_BYTES + head.len())
                .filter(|next| next.kind > FIRST)?;
            head.extend(next.payload.iter().take(BATCH_HEAD_BYTES));
        }
        let (sequence, rest) = head.split_first_chunk::<8>()?;
        let count = rest.first_chunk::<4>()?;
        let is_empty = u32::from_le_bytes(*count) == 0;
        matches!(self.kind, WHOLE | FIRST).then_some(BatchHead {
            sequence: u64::from_le_bytes(*sequence),
            // RocksDB writes an empty batch after it drops a torn tail. That batch consumes no
            // sequence number.
            is_whole: self.kind == WHOLE && !is_empty,
        })
    }
}

/// RocksDB stores checksums masked, since a CRC over data with CRCs in it is weak
/// (`util/crc32c.h`).
fn mask(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fragment(kind: u8, payload: &[u8]) -> Vec<u8> {
        let sum = mask(crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload));
        let len = u16::try_from(payload.len()).unwrap();
        [&sum.to_le_bytes()[..], &len.to_le_bytes(), &[kind], payload].concat()
    }

    fn whole(sequence: u64) -> Vec<u8> {
        fragment(WHOLE, &[&sequence.to_le_bytes()[..], &[1, 0, 0, 0], &[0xab; 40]].concat())
    }

    #[test]
    fn recovered_records_are_not_stranded() {
        assert_eq!(find(&[whole(1), whole(2), whole(3)].concat(), 3), None);
        assert_eq!(find(&[], 0), None);
    }

    #[test]
    fn record_after_a_corrupt_one_is_stranded() {
        for damaged in 0..whole(2).len() {
            let mut bad = whole(2);
            bad[damaged] ^= 0x10;
            let wal = [whole(1), bad, whole(3)].concat();
            assert_eq!(find(&wal, 1), Some((2 * whole(1).len(), 3)), "byte {damaged}");
        }
    }

    #[test]
    fn torn_last_record_is_not_stranded() {
        for len in 0..whole(2).len() {
            let wal = [&whole(1)[..], &whole(2)[..len], &[0; 100]].concat();
            assert_eq!(find(&wal, 1), None);
        }
    }

    #[test]
    fn torn_last_record_of_many_fragments_is_not_stranded() {
        let first = fragment(FIRST, &[&2u64.to_le_bytes()[..], &[1; 500]].concat());
        let rest = [fragment(3, &[2; 500]), fragment(LAST, &[3; 500])];
        for lost in 0..rest.len() {
            let mut parts = rest.clone();
            parts[lost].fill(0);
            let wal = [whole(1), first.clone(), parts.concat()].concat();
            assert_eq!(find(&wal, 1), None);
        }
        let headless = [whole(1), vec![0; first.len()], rest.concat()].concat();
        assert_eq!(find(&headless, 1), None);
    }

    #[test]
    fn unrecovered_complete_record_with_the_next_sequence_is_stranded() {
        let wal = [&[0xff; 30][..], &whole(8)].concat();
        assert_eq!(find(&wal, 7), Some((30, 8)));
    }

    #[test]
    fn empty_batch_that_rocksdb_leaves_after_a_torn_tail_is_not_stranded() {
        let empty = fragment(WHOLE, &[&8u64.to_le_bytes()[..], &[0; 4]].concat());
        assert_eq!(find(&empty, 7), None);
        assert_eq!(find(&empty, 6), Some((0, 8)));
    }

    #[test]
    fn record_whose_head_is_split_between_two_blocks_is_stranded() {
        let record = [&9u64.to_le_bytes()[..], &[1, 0, 0, 0], &[0xab; 40]].concat();
        for first_len in 0..BATCH_HEAD_BYTES {
            let offset = BLOCK_BYTES - HEADER_BYTES - first_len;
            let (first, last) = record.split_at(first_len);
            let wal = [vec![0xff; offset], fragment(FIRST, first), fragment(LAST, last)].concat();
            assert_eq!(find(&wal, 1), Some((offset, 9)), "{first_len} bytes in the first fragment");
            assert_eq!(find(&wal[..BLOCK_BYTES], 8), None, "a torn tail");
        }
    }

    #[test]
    fn records_of_the_next_block_are_found_after_the_padding() {
        let mut wal = fragment(WHOLE, &[&1u64.to_le_bytes()[..], &[1; BLOCK_BYTES - 20]].concat());
        wal.resize(BLOCK_BYTES, 0);
        wal.extend(whole(9));
        assert_eq!(find(&wal, 1), Some((BLOCK_BYTES, 9)));
    }
}
