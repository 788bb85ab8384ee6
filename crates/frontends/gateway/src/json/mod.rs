//! Converts between proto3 JSON and protobuf bytes.
//!
//! `direct` reads the usual requests and `write` all responses. `typed` skips the protobuf bytes
//! for crypto RPCs. prost-reflect's general parser reads the other requests, and tests compare all
//! three modules with that library. `object` reads the requests of the Vault and AWS APIs.

mod direct;
mod object;
mod schema;
mod strict;
mod typed;
mod write;

use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};
use serde_json::Value;
use serde_json::error::Category;
use serde_path_to_error::{Path, Segment, Track};
use twinkeep_files::json::{RESERVED_KEY, check_unique_keys, starts_with_reserved_key};
use twinkeep_proto::v1::method::Method;

pub(crate) use self::object::parse_object;
pub use self::schema::Schema;
pub(crate) use self::typed::{FromJson, ToJson};
pub(crate) use self::write::{from_object, from_protobuf};
use crate::limits::{NESTING_MAX, VALUES_MAX};

/// The start of every RPC's path; the RPC's name follows.
pub(crate) const PATH_PREFIX: &str = "/v1/";
/// Request header with the call's timeout in milliseconds.
pub(crate) const TIMEOUT_HEADER: &str = "x-twinkeep-timeout-ms";

pub(crate) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(twinkeep_proto::FILE_DESCRIPTOR_SET).expect("our own descriptors decode")
});

/// Returns the descriptor of an RPC.
#[must_use]
pub fn descriptor(method: Method) -> MethodDescriptor {
    let service = POOL.get_service_by_name(&format!("twinkeep.v1.{}", method.service));
    let found =
        service.and_then(|service| service.methods().find(|found| found.name() == method.name));
    found.expect("the method table is generated from these descriptors")
}

/// Encodes a JSON request as protobuf. An empty body is an empty request.
///
/// # Errors
/// A message that names the field and what it takes. It never repeats a value, which could be a
/// secret.
pub fn to_protobuf(schema: &Schema, body: &[u8]) -> Result<Vec<u8>, String> {
    direct::to_protobuf(schema, body).map_or_else(|| parse_any_form(schema, body), Ok)
}

/// Panics if the direct conversion accepts a body that the general parser refuses or reads
/// differently. For property tests and fuzzing. Returns whether it accepts the body.
#[doc(hidden)]
#[must_use]
pub fn assert_parsers_agree(schema: &Schema, body: &[u8]) -> bool {
    if schema.descriptor.name() == "EncryptRequest" {
        assert_typed_agrees::<twinkeep_proto::v1::EncryptRequest>(schema, body);
    }
    let Some(direct) = direct::to_protobuf(schema, body) else { return false };
    let canonical = |bytes: Vec<u8>| {
        let decoded = DynamicMessage::decode(schema.descriptor.clone(), &bytes[..]);
        decoded.expect("the request decodes").encode_to_vec()
    };
    assert_eq!(parse_any_form(schema, body).map(canonical), Ok(canonical(direct)));
    true
}

/// As [`assert_parsers_agree`], for the typed conversion.
fn assert_typed_agrees<M: FromJson + prost::Message + PartialEq>(
    schema: &Schema,
    body: &[u8],
) -> bool {
    let Some(typed) = M::from_json(schema, body) else { return false };
    let general = parse_any_form(schema, body).expect("the general parser accepts it");
    assert!(M::decode(&general[..]).is_ok_and(|general| general == typed));
    true
}

fn parse_any_form(schema: &Schema, body: &[u8]) -> Result<Vec<u8>, String> {
    let message = &schema.descriptor;
    let text =
        twinkeep_files::input::decode(body).ok_or("the body is not valid JSON: send UTF-8")?;
    let body = text.as_bytes();
    if body.trim_ascii().is_empty() {
        return strict::check(schema, &Value::Null, "").map(|()| Vec::new());
    }
    check_shape(body)?;
    // Syntax errors are explained below.
    if let Err(error) = check_unique_keys(body, field_identity)
        && error.is_data()
    {
        return Err(format!("{error}; give each field once"));
    }
    let (mut parser, mut track) = (serde_json::Deserializer::from_slice(body), Track::new());
    let parsed = DynamicMessage::deserialize(
        message.clone(),
        serde_path_to_error::Deserializer::new(&mut parser, &mut track),
    );
    match parsed.and_then(|parsed| parser.end().map(|()| parsed)) {
        Ok(parsed) => {
            let document = serde_json::from_slice(body).unwrap_or_default();
            strict::check(schema, &document, "").map(|()| parsed.encode_to_vec())
        }
        Err(error) if error.classify() == Category::Data => {
            Err(explain(message, &track.path(), body))
        }
        Err(error) => Err(format!(
            "the body is not valid JSON at line {}, column {}",
            error.line(),
            error.column()
        )),
    }
}

/// Bounds nesting and the number of values before anything is allocated for them. Returns that
/// number, in which an empty object or list counts as one.
pub(crate) fn check_shape(body: &[u8]) -> Result<usize, String> {
    let (mut depth, mut values, mut rest) = (0_usize, 0, body);
    while let Some(byte) = rest.split_off_first() {
        match byte {
            b'"' => rest = after_string(rest),
            b'{' if starts_with_reserved_key(rest) => {
                return Err(format!("the key `{RESERVED_KEY}` is reserved"));
            }
            b'{' | b'[' => (depth, values) = (depth + 1, values + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
        if depth > NESTING_MAX {
            return Err(format!("the body is nested deeper than {NESTING_MAX} levels"));
        }
    }
    if values > VALUES_MAX {
        return Err(format!("the body has more than {VALUES_MAX} values; split the request"));
    }
    Ok(values)
}

/// Skips the rest of a string, including its closing quote.
fn after_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest) {
        if rest[at] == b'"' {
            return &rest[at + 1..];
        }
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    &[]
}

/// Returns the same text for both spellings of a field, such as `keyId` and `key_id`.
fn field_identity(name: &str) -> String {
    name.chars().filter(|c| *c != '_').map(|c| c.to_ascii_lowercase()).collect()
}

/// Says what the schema expects at the place where parsing failed.
fn explain(root: &MessageDescriptor, path: &Path, body: &[u8]) -> String {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let (mut message, mut value, mut place) = (Some(root.clone()), &document, String::new());
    let mut expected = "a JSON object".to_owned();
    let mut field: Option<FieldDescriptor> = None;
    let find = |parent: &MessageDescriptor, key: &str| {
        parent.get_field_by_json_name(key).or_else(|| parent.get_field_by_name(key))
    };
    for segment in path {
        match (segment, &message, &field) {
            (Segment::Map { key }, Some(parent), _) => {
                let Some(found) = find(parent, key) else { break };
                place = if place.is_empty() { key.clone() } else { format!("{place}.{key}") };
                (expected, message) = if found.is_list() {
                    ("an array".to_owned(), None)
                } else {
                    (expectation(&found.kind()), found.kind().as_message().cloned())
                };
                (field, value) = (Some(found), &value[key]);
            }
            (Segment::Seq { index }, _, Some(list)) => {
                place = format!("{place}[{index}]");
                expected = expectation(&list.kind());
                (message, value) = (list.kind().as_message().cloned(), &value[index]);
            }
            _ => break,
        }
    }
    // The path of an unknown field ends at its object.
    if let Some((parent, object)) = message.zip(value.as_object())
        && let Some(key) = object.keys().find(|key| find(&parent, key).is_none())
    {
        let known: Vec<_> = parent.fields().map(|field| field.json_name().to_owned()).collect();
        return format!(
            "{} has no field {}; its fields are {}",
            parent.name(),
            shown(key),
            known.join(", ")
        );
    }
    format!("{} must be {expected}", if place.is_empty() { "the body" } else { &place })
}

fn expectation(kind: &Kind) -> String {
    match kind {
        Kind::Bool => "true or false".to_owned(),
        Kind::String => "a string".to_owned(),
        Kind::Bytes => "a base64 string without line breaks".to_owned(),
        Kind::Message(_) => "a JSON object with at most one field of each oneof".to_owned(),
        Kind::Enum(set) => {
            let names: Vec<_> = set.values().skip(1).map(|value| value.name().to_owned()).collect();
            format!("one of {}", names.join(", "))
        }
        Kind::Uint32 | Kind::Fixed32 => format!("an integer from 0 to {}", u32::MAX),
        Kind::Uint64 | Kind::Fixed64 => format!("an integer from 0 to {}", u64::MAX),
        _ => "a number".to_owned(),
    }
}

/// Repeats an unknown field name only if it looks like one.
fn shown(name: &str) -> String {
    let is_plain =
        name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    if is_plain { format!("`{name}`") } else { "of that name".to_owned() }
}

#[cfg(test)]
mod tests;
