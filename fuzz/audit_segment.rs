//! Plain and compressed audit segments (docs/reference/formats.md, section 15). Checksums are
//! repaired, so that mutations reach the records.

#![no_main]

use crc32c::{crc32c, crc32c_append};
use twinkeep_audit::Record;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check(bytes));

fn check(bytes: &[u8]) {
    let mut repaired = bytes.to_vec();
    let is_compressed = bytes.get(92..).is_some_and(|body| body.starts_with(b"TKZ1"));
    if let Some((header, mut body)) = repaired.split_at_mut_checked(92) {
        append_checksum(header, &[]);
        let repair = if is_compressed { repair_block } else { repair_frame };
        while let Some(rest) = repair(body) {
            body = rest;
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let suffix = if is_compressed { ".tkz" } else { "" };
    // The newest segment may have a torn end, and is read differently.
    for (number, segment) in [(1, bytes), (2, repaired.as_slice())] {
        std::fs::write(folder.path().join(format!("segment-{number:020}{suffix}")), segment)
            .unwrap();
    }
    let report = twinkeep_audit::verify(folder.path(), None).unwrap();
    assert!(!report.is_intact(), "both segments have the same number: {report}");
}

/// Sets the last four bytes of a header to the checksum of its other bytes and `payload`.
fn append_checksum(header: &mut [u8], payload: &[u8]) {
    let (covered, checksum) = header.split_last_chunk_mut().unwrap();
    *checksum = crc32c_append(crc32c(covered), payload).to_be_bytes();
}

/// Repairs the first frame, checks the JSON form of its record, and returns what follows.
fn repair_frame(bytes: &mut [u8]) -> Option<&mut [u8]> {
    let (header, rest) = bytes.split_at_mut_checked(52)?;
    let len = Some(u32::from_be_bytes(*header.first_chunk()?)).filter(|len| *len > 0)?;
    let (record, rest) = rest.split_at_mut_checked(len as usize)?;
    append_checksum(header, record);
    if let Ok(record) = Record::from_bytes(record) {
        let json = record.to_json();
        assert!(!json.contains(char::is_control));
        serde_json::from_str::<serde_json::Value>(&json).unwrap();
    }
    Some(rest)
}

/// Repairs the first compressed block, and returns what follows.
fn repair_block(bytes: &mut [u8]) -> Option<&mut [u8]> {
    let (header, rest) = bytes.split_at_mut_checked(40)?;
    let len = u32::from_be_bytes(*header[4..].first_chunk()?);
    let (payload, rest) = rest.split_at_mut_checked(len as usize)?;
    header[32..36].copy_from_slice(&crc32c(payload).to_be_bytes());
    append_checksum(header, &[]);
    Some(rest)
}
