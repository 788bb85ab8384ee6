//! The framing of log entries in the continuous backup and its backlog.

#![no_main]

// Included as source: its crate links RocksDB.
#[path = "../crates/node/raft/src/codec/frames.rs"]
mod frames;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (mut rest, mut again) = (bytes, Vec::new());
    while let Some(record) = frames::take(&mut rest) {
        frames::push(&mut again, record);
    }
    assert_eq!([&again[..], rest].concat(), bytes);
});
