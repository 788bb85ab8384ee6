//! Converts between proto3 JSON and protobuf bytes.

use std::sync::LazyLock;

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use serde_json::Value;
use serde_json::error::Category;
use serde_path_to_error::{Path, Segment, Track};
use twinkeep_pki::json::check_unique_keys;
use twinkeep_proto::v1::method::Method;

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
pub fn to_protobuf(message: &MessageDescriptor, body: &[u8]) -> Result<Vec<u8>, String> {
    if body.starts_with(&[0xff, 0xfe]) || body.starts_with(&[0xfe, 0xff]) {
        return Err("the body is UTF-16; send UTF-8".to_owned());
    }
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    if body.trim_ascii().is_empty() {
        return Ok(Vec::new());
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
        Ok(parsed) => Ok(parsed.encode_to_vec()),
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

/// Writes a protobuf response as JSON, including fields that have their default value.
pub(crate) fn from_protobuf(message: &MessageDescriptor, bytes: &[u8]) -> Option<Vec<u8>> {
    let decoded = DynamicMessage::decode(message.clone(), bytes).ok()?;
    let mut out = Vec::with_capacity(2 * bytes.len() + 512);
    let options = SerializeOptions::new().skip_default_fields(false);
    decoded.serialize_with_options(&mut serde_json::Serializer::new(&mut out), &options).ok()?;
    out.push(b'\n');
    Some(out)
}

/// Bounds nesting and the number of values before anything is allocated for them.
pub(crate) fn check_shape(body: &[u8]) -> Result<(), String> {
    let (mut depth, mut values, mut in_string, mut escaped) = (0_usize, 0, false, false);
    for &byte in body {
        match (in_string, byte) {
            (true, _) if escaped => escaped = false,
            (true, b'\\') => escaped = true,
            (_, b'"') => in_string = !in_string,
            (false, b'{' | b'[') => (depth, values) = (depth + 1, values + 1),
            (false, b'}' | b']') => depth = depth.saturating_sub(1),
            (false, b',') => values += 1,
            _ => {}
        }
        if depth > NESTING_MAX {
            return Err(format!("the body is nested deeper than {NESTING_MAX} levels"));
        }
    }
    if values > VALUES_MAX {
        return Err(format!("the body has more than {VALUES_MAX} values; split the request"));
    }
    Ok(())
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
                expected = if found.is_list() {
                    "an array".to_owned()
                } else {
                    expectation(&found.kind())
                };
                (message, value) = (found.kind().as_message().cloned(), &value[key]);
                field = Some(found);
            }
            (Segment::Seq { index }, _, Some(list)) => {
                place = format!("{place}[{index}]");
                expected = expectation(&list.kind());
                value = &value[index];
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
        Kind::Uint64 | Kind::Fixed64 => "an integer that is not negative".to_owned(),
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
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_proto::v1::{self, method};

    use super::*;

    fn parse(body: &str) -> Result<v1::EncryptBatchRequest, String> {
        let bytes = to_protobuf(&descriptor(method::ENCRYPT_BATCH).input(), body.as_bytes())?;
        Ok(v1::EncryptBatchRequest::decode(&bytes[..]).unwrap())
    }

    #[test]
    fn both_spellings_of_a_field_and_a_byte_order_mark_are_accepted() {
        let camel =
            parse(r#"{"items":[{"keyId":"alias/a","plaintext":"aGk="}],"minStateIndex":"7"}"#)
                .unwrap();
        assert_eq!(
            (&*camel.items[0].key_id, &camel.items[0].plaintext[..], camel.min_state_index),
            ("alias/a", &b"hi"[..], 7)
        );
        let snake = "\u{feff}{\"items\":[{\"key_id\":\"alias/a\",\r\n\"plaintext\":\"aGk\"}],\"min_state_index\":7}\r\n";
        assert_eq!(parse(snake).unwrap(), camel);
        assert_eq!(parse(" \n").unwrap(), v1::EncryptBatchRequest::default());
    }

    /// The keys of a map field would have to be compared exactly.
    #[test]
    fn no_two_keys_of_a_valid_request_have_the_same_identity() {
        for message in POOL.all_messages().filter(|message| message.package_name() == "twinkeep.v1")
        {
            assert!(!message.is_map_entry(), "{}", message.full_name());
            let mut seen = std::collections::BTreeSet::new();
            for field in message.fields() {
                assert_eq!(field_identity(field.name()), field_identity(field.json_name()));
                assert!(seen.insert(field_identity(field.name())), "{}", field.full_name());
            }
        }
    }

    #[test]
    fn errors_name_the_field_and_never_the_value() {
        for (body, expected) in [
            (
                r#"{"items":[{},{"plaintext":"canary!"}]}"#,
                "items[1].plaintext must be a base64 string",
            ),
            (
                r#"{"items":[{"algorithm":"canary"}]}"#,
                "items[0].algorithm must be one of ALGORITHM_SYMMETRIC_DEFAULT, ",
            ),
            (r#"{"items":["canary"]}"#, "items[0] must be a JSON object"),
            (r#"{"items":"canary"}"#, "items must be an array"),
            (r#"{"minStateIndex":"canary"}"#, "minStateIndex must be an integer"),
            (
                r#"{"items":[{"key":1}]}"#,
                "EncryptRequest has no field `key`; its fields are keyId, plaintext, ",
            ),
            (r#"{"canary-1":1}"#, "EncryptBatchRequest has no field of that name"),
            (r#""canary""#, "the body must be a JSON object"),
            ("{} canary", "the body is not valid JSON at line 1"),
            ("{\n'canary'}", "the body is not valid JSON at line 2"),
            (&"[".repeat(17), "the body is nested deeper than 16"),
            (
                &format!(r#"{{"items":[{}{{}}]}}"#, "{},".repeat(VALUES_MAX / 2)),
                "the body has more than 100000 values",
            ),
        ] {
            let error = parse(body).unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("canary"), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_request_survives_the_round_trip(key_id in r#"[\[{"\\,a-z]{0,60}"#, plaintext: Vec<u8>, min_state_index: u64) {
            let item = v1::EncryptRequest { key_id, plaintext: plaintext.into(), ..Default::default() };
            let request = v1::EncryptBatchRequest { items: vec![item], min_state_index };
            let json = from_protobuf(&descriptor(method::ENCRYPT_BATCH).input(), &request.encode_to_vec()).unwrap();
            prop_assert_eq!(parse(std::str::from_utf8(&json).unwrap()).unwrap(), request);
        }

        #[test]
        fn any_text_is_parsed_or_explained(body in r#"(\{|\}|\[|\]|:|,|"items"|"keyId"|"plaintext"|"aad"|null|-?[0-9]|"\\?.?"){0,24}"#) {
            if let Err(error) = parse(&body) {
                prop_assert!(!error.is_empty() && !error.chars().any(char::is_control));
            }
        }
    }
}
