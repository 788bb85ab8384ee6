//! The reader that finds records after a damaged part of RocksDB's write-ahead log.

#![no_main]

// Included as source: the reader is private, and its crate links RocksDB.
#[expect(dead_code, reason = "the reader only lists a directory")]
#[path = "../crates/node/storage/src/disk.rs"]
mod disk;
#[path = "../crates/node/storage/src/log/wal.rs"]
mod wal;

const BLOCK_BYTES: usize = 32 << 10;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check(bytes));

/// The input is the recovered sequence number, a distance from the end of the first block, and
/// pieces of kind, length and payload.
fn check(bytes: &[u8]) {
    let [recovered, distance, pieces @ ..] = bytes else { return };
    let (recovered, mut pieces) = (u64::from(*recovered), pieces);
    // A middle fragment, which the reader skips in one step.
    let mut log = fragment(3, &vec![0; BLOCK_BYTES - 7 - usize::from(*distance)]);
    while let [kind, len, rest @ ..] = pieces {
        let payload;
        (payload, pieces) = rest.split_at(rest.len().min(usize::from(*len)));
        log.extend(if *kind < 0x80 { fragment(kind % 6, payload) } else { payload.to_vec() });
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("000001.log");
    let find = |log: &[u8]| {
        std::fs::write(&path, log).unwrap();
        wal::stranded(folder.path(), recovered).unwrap()
    };
    if let Some(found) = find(&log) {
        assert!(found.file == path && found.offset < log.len() && found.sequence > recovered);
        return;
    }
    // No damage may hide a record in a later block.
    log.extend(fragment(3, &vec![0; (BLOCK_BYTES - log.len() % BLOCK_BYTES).saturating_sub(7)]));
    log.resize(log.len().next_multiple_of(BLOCK_BYTES), 0);
    log.extend(fragment(1, &[&(recovered + 1).to_le_bytes()[..], &[1, 0, 0, 0]].concat()));
    assert!(find(&log).is_some());
}

fn fragment(kind: u8, payload: &[u8]) -> Vec<u8> {
    let sum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload);
    let masked = sum.rotate_right(15).wrapping_add(0xa282_ead8);
    [&masked.to_le_bytes()[..], &(payload.len() as u16).to_le_bytes(), &[kind], payload].concat()
}
