//! The canonical request, as AWS defines it for every service except S3.

use aws_lc_rs::digest::{SHA256, digest};
use http::header::HOST;
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use super::{DATE, lower_case};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the SHA-256 of the canonical request in hex. The header `names` must be sorted. `None`
/// if one of the headers is missing or not text.
pub(super) fn hash(head: &Parts, names: &[&str], body: &[u8]) -> Option<[u8; 64]> {
    let (target, mut out) = (head.uri.path_and_query()?, Vec::with_capacity(512));
    out.extend_from_slice(head.method.as_str().as_bytes());
    out.push(b'\n');
    write_path(target.path(), &mut out);
    out.push(b'\n');
    if let Some(query) = target.query() {
        out.extend_from_slice(sorted_query(query).as_bytes());
    }
    out.push(b'\n');
    for name in names {
        write_header(head, name, &mut out)?;
    }
    for (at, name) in names.iter().enumerate() {
        out.push(if at == 0 { b'\n' } else { b';' });
        out.extend(lower_case(name));
    }
    out.push(b'\n');
    out.extend_from_slice(&sha256_hex(body));
    Some(sha256_hex(&out))
}

fn sha256_hex(bytes: &[u8]) -> [u8; 64] {
    let mut text = [0; 64];
    hex::encode_to_slice(digest(&SHA256, bytes), &mut text).expect("SHA-256 gives 32 bytes");
    text
}

fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, RESERVED)
}

/// Resolves empty and dot segments, and encodes the others a second time.
fn write_path(path: &str, out: &mut Vec<u8>) {
    let (mut segments, mut is_directory) = (Vec::new(), true);
    for segment in path.split('/') {
        is_directory = matches!(segment, "" | "." | "..");
        if segment == ".." {
            segments.pop();
        } else if !is_directory {
            segments.push(segment);
        }
    }
    for segment in segments {
        out.push(b'/');
        out.extend(encoded(segment).flat_map(str::bytes));
    }
    if is_directory {
        out.push(b'/');
    }
}

fn sorted_query(query: &str) -> String {
    let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes())
        .map(|(name, value)| [encoded(&name).to_string(), encoded(&value).to_string()])
        .collect();
    pairs.sort_unstable();
    pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&")
}

/// Joins a header's values with commas, and the words of each with one space.
fn write_header(head: &Parts, name: &str, out: &mut Vec<u8>) -> Option<()> {
    out.extend(lower_case(name));
    let start = out.len();
    if name == "host" && !head.headers.contains_key(HOST) {
        // HTTP/2 has it in the URI.
        out.push(b':');
        out.extend_from_slice(head.uri.authority()?.as_str().as_bytes());
    }
    // A client may repeat the date, but signs it once.
    let values_max = if name == DATE { 1 } else { usize::MAX };
    for value in head.headers.get_all(name).iter().take(values_max) {
        out.push(if out.len() == start { b':' } else { b',' });
        // A header value has no control characters except tabs.
        let value = Some(value.as_bytes()).filter(|value| value.is_ascii())?;
        let mut rest = value.trim_ascii();
        while let Some(end) = memchr::memchr2(b' ', b'\t', rest) {
            out.extend_from_slice(&rest[..end]);
            out.push(b' ');
            rest = rest[end..].trim_ascii_start();
        }
        out.extend_from_slice(rest);
    }
    (out.len() > start).then(|| out.push(b'\n'))
}
