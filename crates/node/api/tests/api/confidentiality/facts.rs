//! Gives the fields of all APIs common names, so that a result of one API is an input of the
//! others.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::client::text;

/// Values by the kind of their field.
pub(super) type Facts = BTreeMap<String, String>;

/// Returns the kind of a field: its name without spelling differences and synonyms.
pub(super) fn kind(field: &str) -> String {
    let name = field.to_ascii_lowercase().replace(['_', ':', '*'], "");
    let kind = match name.trim_start_matches("source").trim_start_matches("destination") {
        "targetkeyid" | "encryptionkeyid" | "resourceid.n" => "keyid",
        "ciphertextblob"
        | "privatekeyciphertext"
        | "privatekeyciphertextblob"
        | "sharedsecretciphertextblob" => "ciphertext",
        "namespace" | "dkmsinstanceid" | "kmsinstanceid" => "instanceid",
        "path" | "secretname" => "name",
        "aliasname" | "aliases" | "formeraliases" => "alias",
        "input" | "digest" => "message",
        "secretdata" | "patch" => "value",
        "publickeyder" | "publickeyblob" | "wrappingkeyder" => "publickey",
        "encryptedkeymaterial" => "wrappedtransportkey",
        "hmac" => "mac",
        other => other,
    };
    kind.to_owned()
}

/// Returns the kind and the text of each string and number in a request or response.
pub(super) fn leaves(field: &str, value: &Value) -> Vec<(String, String)> {
    match value {
        // The result of ReEncrypt belongs to the destination.
        _ if field.to_ascii_lowercase().starts_with("sourcekey") => Vec::new(),
        Value::Object(fields) => fields.iter().flat_map(|(name, one)| leaves(name, one)).collect(),
        Value::Array(list) => list.iter().flat_map(|one| leaves(field, one)).collect(),
        Value::Null | Value::Bool(_) => Vec::new(),
        _ => match value.as_str().and_then(|text| text.strip_prefix("vault:v")?.split_once(':')) {
            Some((version, data)) => {
                vec![("keyversion".to_owned(), version.to_owned()), (kind(field), data.to_owned())]
            }
            None => vec![(kind(field), text(value))],
        },
    }
}

pub(super) fn facts(message: &Value) -> Facts {
    leaves("", message).into_iter().collect()
}

pub(super) fn bytes(base64: &str) -> Option<Vec<u8>> {
    STANDARD.decode(base64).ok()
}
