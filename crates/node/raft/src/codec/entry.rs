//! Log entries.

use bytes::{Buf, Bytes};

use super::log_id::take_log_id;
use super::membership::{decode_membership, encode_membership};
use super::{LOG_ID_LEN, Malformed, at_end, encode_log_id, frames, take, take_format};
use crate::types::{Entry, Payload, SignedBytes};

const BLANK: u8 = 0;
const BATCH: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Format, kind and log id.
const HEAD_LEN: usize = 2 + LOG_ID_LEN;

/// Encodes an entry, for both the log and the wire.
#[must_use]
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    let membership;
    let (kind, body): (u8, &[u8]) = match &entry.payload {
        Payload::Blank => (BLANK, &[]),
        Payload::Normal(batch) => (BATCH, &batch.0),
        Payload::Membership(members) => {
            membership = encode_membership(members);
            (MEMBERSHIP, &membership)
        }
    };
    let mut out = Vec::with_capacity(HEAD_LEN + body.len());
    out.extend_from_slice(&[1, kind]);
    out.extend_from_slice(&encode_log_id(&entry.log_id));
    out.extend_from_slice(body);
    out
}

/// Decodes an entry. A batch shares its bytes with `bytes` without a copy.
///
/// # Errors
/// [`Malformed`] when the bytes are not an entry of format 1.
pub fn decode_entry(mut bytes: Bytes) -> Result<Entry, Malformed> {
    let mut head: &[u8] = &bytes;
    take_format(&mut head, "log entry")?;
    let [kind] = *take::<1>(&mut head, "log entry")?;
    let log_id = take_log_id(&mut head)?;
    bytes.advance(HEAD_LEN);
    let payload = match kind {
        BLANK => {
            at_end(&bytes, "log entry")?;
            Payload::Blank
        }
        BATCH => Payload::Normal(SignedBytes(bytes)),
        MEMBERSHIP => Payload::Membership(decode_membership(&bytes)?),
        _ => return Err(Malformed::new("log entry", "its kind is unknown")),
    };
    Ok(Entry { log_id, payload })
}

/// Encodes entries for the continuous backup: each one after its length.
#[must_use]
pub fn frame(entries: &[Entry]) -> Vec<u8> {
    let mut framed = Vec::new();
    entries.iter().for_each(|entry| frames::push(&mut framed, &encode_entry(entry)));
    framed
}

/// Decodes the output of [`frame`]. The caller checks that the indexes are consecutive.
///
/// # Errors
/// [`Malformed`] when a frame is truncated or holds no entry.
pub fn unframe(framed: Bytes) -> Result<Vec<Entry>, Malformed> {
    let (mut rest, mut entries) = (&framed[..], Vec::new());
    while !rest.is_empty() {
        let truncated = Malformed::new("log frame", "it ends too early");
        let record = frames::take(&mut rest).ok_or(truncated)?;
        entries.push(decode_entry(framed.slice_ref(record))?);
    }
    Ok(entries)
}
