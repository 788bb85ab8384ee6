//! The responses of STS.

use axum::response::Response;
use twinkeep_core::id::RequestId;

use crate::aws::error::{Code, Error, response};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

/// Writes elements that hold text, and leaves out the empty ones.
pub(super) fn elements(all: &[(&str, &str)]) -> String {
    let mut xml = String::with_capacity(2048);
    for (name, text) in all.iter().copied().filter(|(_, text)| !text.is_empty()) {
        xml.extend(["<", name, ">"]);
        for character in text.chars() {
            match character {
                '&' => xml.push_str("&amp;"),
                '<' => xml.push_str("&lt;"),
                '>' => xml.push_str("&gt;"),
                '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => xml.push(char::REPLACEMENT_CHARACTER),
                _ => xml.push(character),
            }
        }
        xml.extend(["</", name, ">"]);
    }
    xml
}

pub(super) fn success(action: &str, request: RequestId, result: &[&str]) -> Response {
    let start = format!("<{action}Response xmlns=\"{NAMESPACE}\"><{action}Result>");
    let end = format!(
        "</{action}Result><ResponseMetadata><RequestId>{request}</RequestId></ResponseMetadata></\
         {action}Response>"
    );
    let parts = [&[start.as_str()][..], result, &[end.as_str()][..]].concat();
    response(200, "text/xml", Some(request), parts.concat().into_bytes())
}

pub(in crate::aws) fn error_response(error: &Error) -> Response {
    let Code(status, code) = match error.code {
        Code::SIGNATURE => Code(403, "SignatureDoesNotMatch"),
        Code::INCOMPLETE_SIGNATURE => Code(400, "IncompleteSignature"),
        Code::UNSIGNED => Code(403, "MissingAuthenticationToken"),
        Code::UNKNOWN_CLIENT => Code(403, "InvalidClientTokenId"),
        Code::DENIED => Code(403, "AccessDenied"),
        Code::THROTTLED => Code(400, "Throttling"),
        Code::VALIDATION => Code(400, "ValidationError"),
        Code(500.., _) => Code(503, "ServiceUnavailable"),
        other => other,
    };
    let party = if status < 500 { "Sender" } else { "Receiver" };
    let fields = elements(&[("Type", party), ("Code", code), ("Message", &error.message)]);
    let request = error.request.map(|id| id.to_string()).unwrap_or_default();
    let xml = format!(
        "<ErrorResponse \
         xmlns=\"{NAMESPACE}\"><Error>{fields}</Error><RequestId>{request}</RequestId></\
         ErrorResponse>"
    );
    response(status, "text/xml", error.request, xml.into_bytes())
}
