//! Lists the fields of any request for its approvers, so that a new field cannot be forgotten.

use std::sync::OnceLock;

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, ReflectMessage as _, Value};
use twinkeep_proto::v1::method::Method;
use zeroize::{Zeroize as _, Zeroizing};

use crate::steps::bearer::sha256;

/// Longer byte strings are shown by their digest.
const SHOWN_BYTES_MAX: usize = 64;
/// Fields whose default value turns something off. Protobuf leaves that value out.
const SWITCHES: [&str; 3] = ["enabled", "period_days", "instance_ids"];

static POOL: OnceLock<DescriptorPool> = OnceLock::new();

type Fields = Vec<(String, String)>;

/// Decodes the descriptors on another thread, so that the first gated call stalls no connection.
pub(super) async fn prepare() {
    if POOL.get().is_none() {
        // If the task is cancelled, `read` decodes them.
        drop(tokio::task::spawn_blocking(pool).await);
    }
}

/// Returns the paths and values of a request with its secrets hidden, and its complete encoding.
/// Both lack the fields that differ between identical calls.
pub(super) fn read(method: Method, request: Bytes) -> Option<(Fields, Zeroizing<Vec<u8>>)> {
    let service = pool().get_service_by_name(&format!("twinkeep.v1.{}", method.service))?;
    let input = service.methods().find(|one| one.name() == method.name)?.input();
    let mut message = DynamicMessage::decode(input, request).ok()?;
    message.clear_field_by_name("idempotency_token");
    message.clear_field_by_name("min_state_index");
    let (mut fields, bare) = (Fields::new(), Zeroizing::new(message.encode_to_vec()));
    add_message(&mut fields, "", &mut message);
    Some((fields, bare))
}

/// Writes the fields of a message of `twinkeep.v1` as lines, with its secrets hidden.
#[must_use]
pub fn field_lines(name: &str, message: Option<impl prost::Message>) -> Vec<String> {
    message.map(|message| lines(name, message.encode_to_vec().into())).unwrap_or_default()
}

fn lines(name: &str, encoded: Bytes) -> Vec<String> {
    let kind = pool().get_message_by_name(&format!("twinkeep.v1.{name}"));
    let mut message = DynamicMessage::decode(kind.expect("the name is a message's"), encoded)
        .expect("the message was just encoded");
    let mut fields = Fields::new();
    add_message(&mut fields, "", &mut message);
    fields.iter_mut().for_each(redact);
    fields.into_iter().map(|(path, value)| format!("{path}: {value}")).collect()
}

/// Hides what is confidential although its field is no secret: a role id, which is half of a login,
/// and a private key in a file of certificates.
pub(super) fn redact((path, value): &mut (String, String)) {
    if path.ends_with("role_id") {
        "(hidden)".clone_into(value);
    } else if path.ends_with("_pem") {
        let public = public_blocks(value);
        value.zeroize();
        *value = public;
    }
}

/// Keeps the certificates, requests and public keys of a PEM text. It finds them anywhere, so that
/// no other block can hide one that a parser would accept.
fn public_blocks(text: &str) -> String {
    let block = |rest: &str| {
        let mut parts = rest.split("-----");
        match (parts.next(), parts.next()) {
            (Some(label), Some(body))
                if label.contains("CERTIFICATE") || label.ends_with("PUBLIC KEY") =>
            {
                format!("-----BEGIN {label}-----{body}-----END {label}-----")
            }
            _ => "(a block that is not public is hidden)".to_owned(),
        }
    };
    let blocks: Vec<_> = text.split("-----BEGIN ").skip(1).map(block).collect();
    if blocks.is_empty() { "(no PEM block)".to_owned() } else { blocks.join("\n") }
}

fn add_message(fields: &mut Fields, prefix: &str, message: &mut DynamicMessage) {
    for field in message.descriptor().fields() {
        let path = format!("{prefix}{}", field.name());
        let is_switch = SWITCHES.contains(&field.name()) && !field.supports_presence();
        if message.has_field(&field) || is_switch {
            add_value(fields, path, &field, message.get_field_mut(&field));
        }
    }
}

fn add_value(fields: &mut Fields, path: String, field: &FieldDescriptor, value: &mut Value) {
    if is_secret(field) {
        // Bytes share the request's buffer, which is wiped. Text is a copy.
        if let Value::String(text) = value {
            text.zeroize();
        }
        return fields.push((path, "(secret)".to_owned()));
    }
    let text = match value {
        Value::Message(message) if message.encoded_len() == 0 => "(empty)".to_owned(),
        Value::Message(message) => return add_message(fields, &format!("{path}."), message),
        Value::List(items) if items.is_empty() => "(empty)".to_owned(),
        Value::List(items) => {
            for (at, item) in items.iter_mut().enumerate() {
                add_value(fields, format!("{path}[{at}]"), field, item);
            }
            return;
        }
        Value::String(text) => text.clone(),
        Value::Bytes(bytes) if bytes.len() <= SHOWN_BYTES_MAX => hex::encode(&bytes[..]),
        Value::Bytes(bytes) => {
            format!("{} bytes with SHA-256 {}", bytes.len(), hex::encode(sha256(&bytes[..])))
        }
        Value::EnumNumber(number) => {
            let named = field.kind().as_enum().and_then(|set| set.get_value(*number));
            named.map_or_else(|| number.to_string(), |one| one.name().to_owned())
        }
        other => other.to_string(),
    };
    fields.push((path, text));
}

fn is_secret(field: &FieldDescriptor) -> bool {
    let option = pool().get_extension_by_name("twinkeep.v1.secret").expect("options.proto has it");
    field.options().get_extension(&option).as_bool() == Some(true)
}

fn pool() -> &'static DescriptorPool {
    POOL.get_or_init(|| {
        DescriptorPool::decode(twinkeep_proto::FILE_DESCRIPTOR_SET)
            .expect("our own descriptors decode")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_block_neither_hides_a_certificate_nor_shows_a_key() {
        let [key, certificate] = ["-----BEGIN PRIVATE KEY-----k", "-----BEGIN CERTIFICATE-----c"];
        let hidden = "(a block that is not public is hidden)";
        let shown = format!("{certificate}-----END CERTIFICATE-----");
        assert_eq!(public_blocks(&format!("k{key}{certificate}")), format!("{hidden}\n{shown}"));
        assert_eq!(public_blocks(&format!("{certificate}{key}")), format!("{shown}\n{hidden}"));
    }
}
