//! Reads a JSON object whose members may be long strings.
//!
//! `serde_json` scans a string eight bytes at a time, which takes longer than decoding its base64.

use serde_json::{Deserializer, Map, Value};

use super::write::needs_escapes;

/// Returns the object that `serde_json` would, or `None` for any other text. The text must have
/// passed [`super::check_shape`].
pub(crate) fn parse_object(mut rest: &[u8]) -> Option<Map<String, Value>> {
    let mut members = Map::new();
    skip(&mut rest, b'{')?;
    while skip(&mut rest, b'}').is_none() {
        if !members.is_empty() {
            skip(&mut rest, b',')?;
        }
        let Value::String(name) = value(&mut rest)? else { return None };
        skip(&mut rest, b':')?;
        members.insert(name, value(&mut rest)?);
    }
    after_space(rest).is_empty().then_some(members)
}

fn value(rest: &mut &[u8]) -> Option<Value> {
    let json = *rest;
    if skip(rest, b'"').is_some() {
        let inside = *rest;
        let (text, after) = inside.split_at(memchr::memchr(b'"', inside)?);
        if !needs_escapes(text) {
            *rest = &after[1..];
            return std::str::from_utf8(text).ok().map(Value::from);
        }
    }
    let mut values = Deserializer::from_slice(json).into_iter::<Value>();
    let value = values.next()?.ok()?;
    *rest = &json[values.byte_offset()..];
    Some(value)
}

/// Skips whitespace and a byte, if that byte comes next.
fn skip(rest: &mut &[u8], byte: u8) -> Option<()> {
    *rest = after_space(rest).strip_prefix(&[byte])?;
    Some(())
}

/// `trim_ascii_start` would also skip a form feed.
fn after_space(mut json: &[u8]) -> &[u8] {
    while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = json {
        json = rest;
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_agrees(json: &[u8]) {
        let expected: Option<Map<String, Value>> = serde_json::from_slice(json).ok();
        assert_eq!(parse_object(json), expected, "{}", json.escape_ascii());
    }

    #[test]
    fn object_is_read_as_serde_json_reads_it_after_any_change_of_one_byte() {
        for json in [
            "{}",
            r#" { "a" : "aGk=" , "é":"", "a":-1.5e3 } "#,
            r#"{"\u0061":"\"\\","b":[{"c":"d"},1],"e":null,"f":{},"g":true}"#,
        ] {
            let json = json.as_bytes();
            assert!(parse_object(json).is_some());
            for at in 0..json.len() {
                let (before, after) = json.split_at(at);
                assert_agrees(before);
                assert_agrees(&[before, &after[1..]].concat());
                for byte in b"{}[]\",:\\ \t\n\x0c\x001a\xff".chunks(1) {
                    assert_agrees(&[before, byte, after].concat());
                    assert_agrees(&[before, byte, &after[1..]].concat());
                }
            }
        }
    }
}
