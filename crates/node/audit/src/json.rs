//! Records as JSON, one object on one line, for people and their tools.
//!
//! Names are those of the fields; what is absent is left out. Times are RFC 3339 in UTC with
//! nanoseconds, ids are written as everywhere, digests as `sha256:` and hex.
//!
//! The text is written without an intermediate tree and mostly without `fmt`, because delivery
//! converts every record.

use std::io::Write as _;
use std::net::SocketAddr;

use twinkeep_core::clock::rfc3339;
use twinkeep_core::id::{ClusterId, InstanceId, KeyId, RequestId};

use crate::call::{Call, Context, Decision, PrincipalKind, Resource, Surface};
use crate::record::{Entry, Mark, MarkEvent, Record};

impl Record {
    /// Returns the record as a JSON object on one line, without the line's end.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut out = Vec::with_capacity(1024);
        self.write_json(&mut out);
        String::from_utf8(out).expect("JSON is UTF-8")
    }

    /// Appends what [`Self::to_json`] returns.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        let (stamp, mut json) = (&self.stamp, Object::open(out));
        json.number("version", stamp.version.into());
        json.number("sequence", stamp.sequence);
        json.hex("event", "evt-", stamp.event.as_bytes());
        json.hex("cluster", ClusterId::PREFIX, stamp.cluster.as_bytes());
        json.number("node", stamp.node.get());
        json.text("zone", stamp.zone.as_str());
        match &self.entry {
            Entry::Call(call) => put_call(&mut json, call),
            Entry::Mark(mark) => put_mark(&mut json, mark),
        }
    }
}

/// An object that is being written. Dropping it closes it.
struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    fn open(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, is_empty: true }
    }

    fn next_field(&mut self) {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
    }

    // Inline, so that the name is copied without a call.
    #[inline(always)]
    fn field(&mut self, name: &'static str) -> &mut Vec<u8> {
        self.next_field();
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }

    #[inline(always)]
    fn number(&mut self, name: &'static str, value: u64) {
        serde_json::to_writer(self.field(name), &value).expect("a vector takes all bytes");
    }

    #[inline(always)]
    fn text(&mut self, name: &'static str, value: &str) {
        quote(self.field(name), value);
    }

    fn address(&mut self, name: &'static str, address: &SocketAddr) {
        let out = self.field(name);
        let SocketAddr::V4(address) = address else { return quote(out, &address.to_string()) };
        let [a, b, c, d] = address.ip().octets().map(u16::from);
        out.push(b'"');
        for (number, end) in [a, b, c, d, address.port()].iter().zip(*b"...:\"") {
            serde_json::to_writer(&mut *out, number).expect("a vector takes all bytes");
            out.push(end);
        }
    }

    fn hex<const N: usize>(&mut self, name: &'static str, prefix: &str, bytes: &[u8; N]) {
        let out = self.field(name);
        out.push(b'"');
        out.extend_from_slice(prefix.as_bytes());
        // Arithmetic on an array is vectorized, unlike the `hex` crate's table.
        let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        out.extend_from_slice(
            bytes.map(|byte| [digit(byte >> 4), digit(byte & 15)]).as_flattened(),
        );
        out.push(b'"');
    }
}

impl Drop for Object<'_> {
    fn drop(&mut self) {
        self.out.push(b'}');
    }
}

/// Writes a JSON string. Beyond what JSON requires, it escapes what some tools take for a line
/// break or a terminal command.
fn quote(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\') {
        out.extend_from_slice(text.as_bytes());
    } else {
        for c in text.chars() {
            match c {
                '"' | '\\' => out.extend_from_slice(&[b'\\', c as u8]),
                '\n' => out.extend_from_slice(b"\\n"),
                _ if c.is_control()
                    || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') =>
                {
                    write!(out, "\\u{:04x}", u32::from(c)).expect("a vector takes all bytes");
                }
                _ => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
    }
    out.push(b'"');
}

fn put_call(json: &mut Object<'_>, call: &Call) {
    json.text("kind", "call");
    json.text("time", &rfc3339(call.time_unix_ns));
    json.hex("request", RequestId::PREFIX, call.request.as_bytes());
    call.client_trace.iter().for_each(|trace| json.text("client_trace", trace.as_str()));
    json.hex("instance", InstanceId::PREFIX, call.instance.as_bytes());
    {
        let mut principal = Object::open(json.field("principal"));
        principal.text("kind", principal_kind(call.principal.kind));
        principal.text("name", call.principal.name.as_str());
        call.principal
            .credential
            .iter()
            .for_each(|key| principal.hex("credential", "sha256:", key));
    }
    call.source.iter().for_each(|source| json.address("source", source));
    json.text("surface", surface(call.surface));
    json.text("operation", call.operation.as_str());
    put_resources(json.field("resources"), call.resources.listed());
    if call.resources.omitted() > 0 {
        json.number("resources_omitted", call.resources.omitted());
    }
    call.algorithm.iter().for_each(|name| json.text("algorithm", name.as_str()));
    call.context.iter().for_each(|context| put_context(json, context));
    json.number("input_bytes", call.input_bytes);
    json.number("output_bytes", call.output_bytes);
    json.text("decision", if call.decision == Decision::Allow { "allow" } else { "deny" });
    json.text("outcome", call.outcome.as_str());
    call.backend.iter().for_each(|name| json.text("backend", name.as_str()));
    json.number("latency_us", call.latency_us);
    json.number("retries", call.retries.into());
    call.state_age_ms.iter().for_each(|age| json.number("state_age_ms", *age));
    call.count.iter().for_each(|count| json.number("count", *count));
}

fn put_mark(json: &mut Object<'_>, mark: &Mark) {
    json.text("kind", "mark");
    json.text("time", &rfc3339(mark.time_unix_ns));
    let name = match mark.event {
        MarkEvent::Opened => "opened",
        MarkEvent::Closed => "closed",
        MarkEvent::LossPossible { window_ms, cut_bytes } => {
            json.number("window_ms", window_ms.into());
            json.number("cut_bytes", cut_bytes);
            "loss-possible"
        }
    };
    json.text("mark", name);
}

const fn principal_kind(kind: PrincipalKind) -> &'static str {
    match kind {
        PrincipalKind::Nobody => "nobody",
        PrincipalKind::Caller => "caller",
        PrincipalKind::Node => "node",
        PrincipalKind::Local => "local",
        PrincipalKind::Cluster => "cluster",
    }
}

const fn surface(surface: Surface) -> &'static str {
    match surface {
        Surface::Grpc => "grpc",
        Surface::GrpcStream => "grpc-stream",
        Surface::Https => "https",
        Surface::Local => "local",
        Surface::Internal => "internal",
    }
}

fn put_resources(out: &mut Vec<u8>, resources: &[Resource]) {
    out.push(b'[');
    for (index, resource) in resources.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        let mut json = Object::open(out);
        match resource {
            Resource::Key { id, version } => {
                json.hex("key", KeyId::PREFIX, id.as_bytes());
                version.iter().for_each(|version| json.number("version", version.get().into()));
            }
            Resource::Instance { id } => json.hex("instance", InstanceId::PREFIX, id.as_bytes()),
            Resource::Node { id } => json.number("node", id.get()),
            Resource::Named { kind, name } => {
                json.text("kind", kind.as_str());
                json.text("name", name.as_str());
            }
        }
    }
    out.push(b']');
}

fn put_context(json: &mut Object<'_>, context: &Context) {
    match context {
        Context::Pairs { pairs, omitted } => {
            let mut object = Object::open(json.field("encryption_context"));
            for pair in pairs {
                object.next_field();
                quote(object.out, &pair.key);
                object.out.push(b':');
                quote(object.out, &pair.value);
            }
            drop(object);
            if *omitted > 0 {
                json.number("encryption_context_omitted", *omitted);
            }
        }
        Context::Bytes { len, sha256 } => {
            let mut object = Object::open(json.field("associated_data"));
            object.number("len", *len);
            object.hex("digest", "sha256:", sha256);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn any_text_reads_back_and_stays_on_one_line(
            text in "(\\PC|[\\x00-\\x1f\\x7f-\\x9f\u{2028}\u{2029}\"\\\\]){0,40}",
        ) {
            let mut out = Vec::new();
            quote(&mut out, &text);
            prop_assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
            let written = String::from_utf8(out).unwrap();
            let breaks = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
            prop_assert!(!written.contains(breaks));
        }
    }
}
