//! Writes responses as JSON. Protobuf bytes are converted without building a message.

use base64::Engine as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde::Serialize;
use serde_json::Value;

use super::schema::{Field, Kind, Schema};
use crate::encoding::BASE64;

/// A value as it is on the wire.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Number(u64),
    Delimited(&'a [u8]),
}

/// Writes a response, including the fields that have their default value. Returns `None` if the
/// bytes are not such a message.
pub(crate) fn from_protobuf(schema: &Schema, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len() + bytes.len() / 2 + 512);
    message(schema, bytes, &mut out)?;
    out.push(b'\n');
    Some(out)
}

/// Writes a response that has one value for each field.
pub(super) fn from_values(schema: &Schema, values: &[Wire<'_>]) -> Option<Vec<u8>> {
    let room = |value: &Wire<'_>| match value {
        Wire::Number(_) => 48,
        Wire::Delimited(bytes) => 32 + bytes.len() / 3 * 4,
    };
    let mut out = Vec::with_capacity(values.iter().map(room).sum());
    out.push(b'{');
    for (field, given) in schema.fields.iter().zip(values) {
        name(field, &mut out);
        value(&field.kind, *given, &mut out)?;
    }
    close(b'}', &mut out);
    out.push(b'\n');
    Some(out)
}

/// Returns what `serde_json::to_vec` does, but is much faster for an object with long base64
/// members.
pub(crate) fn from_object(object: &Value) -> Vec<u8> {
    let members = || object.as_object().expect("a response is an object").iter();
    let room = members().map(|(name, value)| name.len() + value.as_str().map_or(0, str::len) + 16);
    let mut out = Vec::with_capacity(room.sum());
    out.push(b'{');
    for (name, value) in members() {
        string(name, &mut out);
        out.push(b':');
        match value {
            Value::String(text) => string(text, &mut out),
            other => plain(other, &mut out),
        }
        out.push(b',');
    }
    close(b'}', &mut out);
    out
}

fn message(schema: &Schema, mut bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut found = Vec::with_capacity(schema.fields.len());
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        found.push((number, take(wire_type, &mut bytes)?));
    }
    out.push(b'{');
    for field in &schema.fields {
        let mut values = found.iter().filter(|(number, _)| *number == field.number);
        if field.is_list {
            name(field, out);
            list(&field.kind, values.map(|(_, value)| *value), out)?;
            continue;
        }
        let given = values.next_back().map(|(_, value)| *value);
        if given.is_some() || !field.has_presence {
            name(field, out);
            value(&field.kind, given.unwrap_or_else(|| default(&field.kind)), out)?;
        }
    }
    close(b'}', out);
    Some(())
}

fn take<'a>(wire_type: WireType, bytes: &mut &'a [u8]) -> Option<Wire<'a>> {
    Some(match wire_type {
        WireType::Varint => Wire::Number(decode_varint(bytes).ok()?),
        WireType::ThirtyTwoBit => {
            Wire::Number(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).into())
        }
        WireType::LengthDelimited => {
            let len = usize::try_from(decode_varint(bytes).ok()?).ok()?;
            Wire::Delimited(bytes.split_off(..len)?)
        }
        _ => return None,
    })
}

const fn wire_type(kind: &Kind) -> WireType {
    match kind {
        Kind::String | Kind::Bytes | Kind::Message(_) => WireType::LengthDelimited,
        Kind::Fixed32 => WireType::ThirtyTwoBit,
        Kind::Bool | Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Sint64 | Kind::Enum(_) => {
            WireType::Varint
        }
    }
}

const fn default(kind: &Kind) -> Wire<'static> {
    match wire_type(kind) {
        WireType::LengthDelimited => Wire::Delimited(&[]),
        _ => Wire::Number(0),
    }
}

fn list<'a>(kind: &Kind, values: impl Iterator<Item = Wire<'a>>, out: &mut Vec<u8>) -> Option<()> {
    out.push(b'[');
    for element in values {
        match element {
            Wire::Delimited(mut packed) if wire_type(kind) != WireType::LengthDelimited => {
                while !packed.is_empty() {
                    value(kind, take(wire_type(kind), &mut packed)?, out)?;
                }
            }
            element => value(kind, element, out)?,
        }
    }
    close(b']', out);
    out.push(b',');
    Some(())
}

/// Writes a value and a comma.
fn value(kind: &Kind, value: Wire<'_>, out: &mut Vec<u8>) -> Option<()> {
    match (kind, value) {
        (Kind::Bool, Wire::Number(number)) => plain(&(number != 0), out),
        (Kind::Int32, Wire::Number(number)) => plain(&(number as i32), out),
        (Kind::Uint32 | Kind::Fixed32, Wire::Number(number)) => plain(&(number as u32), out),
        (Kind::Uint64, Wire::Number(number)) => quoted(out, |out| plain(&number, out)),
        (Kind::Sint64, Wire::Number(zigzag)) => {
            let number = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            quoted(out, |out| plain(&number, out));
        }
        (Kind::Enum(values), Wire::Number(number)) => match values.get_value(number as i32) {
            Some(known) => quoted(out, |out| out.extend_from_slice(known.name().as_bytes())),
            None => plain(&(number as i32), out),
        },
        (Kind::String, Wire::Delimited(text)) => string(std::str::from_utf8(text).ok()?, out),
        (Kind::Bytes, Wire::Delimited(bytes)) => quoted(out, |out| {
            let start = out.len();
            out.resize(start + bytes.len().div_ceil(3) * 4, 0);
            BASE64.encode_slice(bytes, &mut out[start..]).expect("the room is exact");
        }),
        (Kind::Message(schema), Wire::Delimited(bytes)) => message(schema, bytes, out)?,
        _ => return None,
    }
    out.push(b',');
    Some(())
}

fn name(field: &Field, out: &mut Vec<u8>) {
    quoted(out, |out| out.extend_from_slice(field.json_name.as_bytes()));
    out.push(b':');
}

fn plain(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("a vector takes all bytes");
}

/// Tells whether a text has a byte that a JSON string cannot contain as it is.
pub(super) fn needs_escapes(text: &[u8]) -> bool {
    // Without an early exit, so that the compiler vectorizes the loop.
    text.iter().fold(false, |found, &byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

fn string(text: &str, out: &mut Vec<u8>) {
    match needs_escapes(text.as_bytes()) {
        true => plain(text, out),
        false => quoted(out, |out| out.extend_from_slice(text.as_bytes())),
    }
}

/// Quotes text that needs no escapes.
fn quoted(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.push(b'"');
    write(out);
    out.push(b'"');
}

/// Closes an object or array, in place of its last comma.
fn close(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}
