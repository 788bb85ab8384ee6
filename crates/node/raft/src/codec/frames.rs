//! A sequence of records, each after its length as a big-endian u32.
//!
//! The fuzz target `backup_frames` includes this file, so it uses only `std`.

/// Bytes in front of each record.
const PREFIX_LEN: usize = 4;

/// Appends a record that is shorter than 4 GiB.
pub(crate) fn push(framed: &mut Vec<u8>, record: &[u8]) {
    let len = u32::try_from(record.len()).expect("a log entry fits into one peer message");
    framed.extend_from_slice(&len.to_be_bytes());
    framed.extend_from_slice(record);
}

/// Takes the first record off the front; `None` if it is truncated.
pub(crate) fn take<'a>(framed: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = framed.split_first_chunk::<PREFIX_LEN>()?;
    let (record, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*len)).ok()?)?;
    *framed = rest;
    Some(record)
}
