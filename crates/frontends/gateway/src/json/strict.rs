//! Refuses two kinds of valid proto3 JSON that would silently protect the wrong bytes.
//!
//! JavaScript omits a field whose value is `undefined`, and proto3 reads that as empty data. And
//! proto3's base64 drops spare bits, so most text that was never encoded decodes to other bytes.

use serde_json::Value;

use super::schema::{Kind, Schema};

/// Fields that a request must have, although they may be empty.
pub(super) const DATA_FIELDS: [&str; 3] = [
    "twinkeep.v1.EncryptRequest.plaintext",
    "twinkeep.v1.SignRequest.message",
    "twinkeep.v1.GenerateMacRequest.message",
];

/// Checks an object that the general parser has accepted. `place` is its path, with a final dot.
pub(super) fn check(schema: &Schema, object: &Value, place: &str) -> Result<(), String> {
    for field in &schema.fields {
        let name = &field.json_name;
        match object.get(name).or_else(|| object.get(&field.name)).unwrap_or(&Value::Null) {
            Value::Null if schema.required & field.excludes != 0 => {
                return Err(format!("{place}{name} is missing or null; send \"\" for empty data"));
            }
            Value::Null => {}
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    check_value(&field.kind, item, &format!("{place}{name}[{index}]"))?;
                }
            }
            value => check_value(&field.kind, value, &format!("{place}{name}"))?,
        }
    }
    Ok(())
}

fn check_value(kind: &Kind, value: &Value, place: &str) -> Result<(), String> {
    match (kind, value) {
        (Kind::Message(inner), _) => check(inner, value, &format!("{place}.")),
        (Kind::Bytes, Value::String(text)) if has_spare_bits(text) => {
            Err(format!("{place} must be a base64 string; encode the bytes or the text first"))
        }
        _ => Ok(()),
    }
}

/// Returns whether the last symbol has bits that no encoder sets (RFC 4648, section 3.5).
fn has_spare_bits(text: &str) -> bool {
    let symbols = text.trim_end_matches('=').as_bytes();
    let possible: &[u8] = match symbols.len() % 4 {
        2 => b"AQgw",
        3 => b"AEIMQUYcgkosw048",
        _ => return false,
    };
    symbols.last().is_some_and(|last| !possible.contains(last))
}
