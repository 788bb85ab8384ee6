//! Alibaba Cloud KMS's audit line: 16 fields between spaces, with `-` for an empty one.
//!
//! Alibaba publishes a sample and no specification. Fields whose meaning is unknown carry the
//! source address (3), the first resource (7) and the outcome (15), or stay empty.

use std::io::Write as _;

use twinkeep_audit::Call;
use twinkeep_audit::record::Stamp;
use twinkeep_core::clock::rfc3339;
use twinkeep_core::id::InstanceId;

/// Appends the line of a call, with its end.
pub(crate) fn write_line(stamp: &Stamp, call: &Call, out: &mut Vec<u8>) {
    fn shown(value: Option<impl ToString>) -> String {
        value.map(|value| value.to_string()).unwrap_or_default()
    }
    let time = rfc3339(call.time_unix_ns);
    let fields: [&str; 16] = [
        time.get(..19).unwrap_or(&time),
        "[INFO]",
        &shown(call.source.map(|source| source.ip())),
        "",
        &call.request.to_string(),
        call.operation.as_str(),
        &shown(call.resources.listed().first()),
        &shown(call.principal.credential.map(|digest| format!("sha256-{}", hex::encode(digest)))),
        call.principal.name.as_str(),
        &stamp.cluster.to_string(),
        "",
        &shown(Some(call.instance).filter(|instance| *instance != InstanceId::CLUSTER)),
        "",
        &(call.latency_us / 1000).to_string(),
        call.outcome.as_str(),
        "",
    ];
    for (index, field) in fields.iter().enumerate() {
        write_field(field, out);
        out.push(if index + 1 < fields.len() { b' ' } else { b'\n' });
    }
}

/// Percent-encodes everything but visible ASCII, so that no value can add a field or a line.
fn write_field(text: &str, out: &mut Vec<u8>) {
    if text.is_empty() {
        out.push(b'-');
    }
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !b"%\"'\\".contains(&byte) && text != "-" {
            out.push(byte);
        } else {
            write!(out, "%{byte:02X}").expect("a vector takes all bytes");
        }
    }
}
