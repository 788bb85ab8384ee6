//! The head file: where a log last ended, stored next to its directory as `NAME.head`.
//!
//! | offset | size | field, big-endian                                                      |
//! |-------:|-----:|------------------------------------------------------------------------|
//! | 0      | 92   | a segment header: the open segment's number, the next sequence, the chain |
//! | 92     | 8    | number of closed segments that are known to be missing                 |
//! | 100    | 4    | CRC-32C of bytes 0 to 100                                              |
//!
//! The file is overwritten after each commit has been synced, and is not synced itself. It is
//! therefore a lower bound on what the log must contain: exact after a process crash, and as old as
//! the last write-back after a power cut. A missing or invalid file claims nothing.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use twinkeep_core::id::{ClusterId, NodeId};

use crate::directory::Directory;
use crate::frame::Head;
use crate::segment::Header;

const BYTES: usize = 104;

/// The contents of a head file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    /// The segment that holds the head.
    pub(crate) segment: u64,
    pub(crate) head: Head,
    /// Closed segments that are known to be missing; `u64::MAX` until they are counted.
    pub(crate) missing: u64,
}

impl Saved {
    pub(crate) fn to_bytes(self) -> [u8; BYTES] {
        let header = Header {
            cluster: self.cluster,
            node: self.node,
            number: self.segment,
            first_sequence: self.head.sequence + 1,
            previous: self.head.chain,
        };
        let mut out = [0; BYTES];
        out[..92].copy_from_slice(&header.to_bytes());
        out[92..100].copy_from_slice(&self.missing.to_be_bytes());
        let checksum = crc32c::crc32c(&out[..100]);
        out[100..].copy_from_slice(&checksum.to_be_bytes());
        out
    }

    fn from_bytes(bytes: &[u8; BYTES]) -> Option<Self> {
        if bytes[100..] != crc32c::crc32c(&bytes[..100]).to_be_bytes() {
            return None;
        }
        let header = Header::from_bytes(bytes).ok()?;
        Some(Self {
            cluster: header.cluster,
            node: header.node,
            segment: header.number,
            head: Head { sequence: header.first_sequence - 1, chain: header.previous },
            missing: u64::from_be_bytes(bytes[92..100].try_into().expect("8 bytes")),
        })
    }
}

/// The directory that contains a log's directory, and the names of the log's files in it.
pub(crate) struct Parent {
    pub(crate) directory: Directory,
    pub(crate) head_name: String,
    pub(crate) gaps_name: String,
}

impl Parent {
    /// Opens the parent of the log's directory `path`, which must exist.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let (parent, name) =
            path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let name = name.to_string_lossy();
        Ok(Self {
            directory: Directory::open(parent)?,
            head_name: format!("{name}.head"),
            gaps_name: format!("{name}.gaps"),
        })
    }

    /// Reads the head file; `None` if it is missing or invalid.
    pub(crate) fn saved(&self) -> Option<Saved> {
        let mut bytes = [0; BYTES];
        self.directory.read(&self.head_name).ok()?.read_exact_at(&mut bytes, 0).ok()?;
        Saved::from_bytes(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::frame::Chain;

    fn saved() -> Saved {
        Saved {
            cluster: ClusterId::from_bytes([0x10; 16]),
            node: NodeId::new(3).unwrap(),
            segment: 5,
            head: Head { sequence: 699, chain: Chain::from_bytes([7; 32]) },
            missing: 1,
        }
    }

    #[test]
    fn stored_bytes_do_not_change() {
        let golden = concat!(
            "54574b4155444954000100000000000010101010101010101010",
            "1010101010100000000000000003000000000000000500000000",
            "000002bc07070707070707070707070707070707070707070707",
            "07070707070707070707604a9d2900000000000000010decabf0",
        );
        assert_eq!(hex::encode(saved().to_bytes()), golden);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn head_reads_back_unless_a_bit_is_flipped(
            segment in 1..1_u64 << 62,
            sequence in 0..1_u64 << 62,
            missing in any::<u64>(),
            bit in 0..BYTES * 8,
        ) {
            let saved =
                Saved { segment, head: Head { sequence, ..saved().head }, missing, ..saved() };
            let mut bytes = saved.to_bytes();
            prop_assert_eq!(Saved::from_bytes(&bytes), Some(saved));
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Saved::from_bytes(&bytes), None);
        }
    }
}
