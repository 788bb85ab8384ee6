//! Responses in Vault's envelope.

use std::io::Write as _;

use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use twinkeep_core::clock::Utc;
use twinkeep_core::id::RequestId;
use zeroize::Zeroizing;

use super::error::Error;
use super::params::Params;
use crate::encoding::{BASE64, wiped};
use crate::http::json_response;

/// Room for the envelope's members that follow the data.
const ENVELOPE_BYTES: usize = 256;

pub(super) type Outcome = Result<Reply, Error>;

pub(super) struct Reply {
    status: StatusCode,
    /// The start of the envelope, ending after a member's comma. Empty for no content.
    body: Zeroizing<Vec<u8>>,
    warnings: Vec<String>,
    lease_s: u64,
}

impl Reply {
    pub(super) fn empty() -> Self {
        Self {
            status: StatusCode::NO_CONTENT,
            body: Zeroizing::default(),
            warnings: Vec::new(),
            lease_s: 0,
        }
    }

    pub(super) fn data(data: &(impl Serialize + ?Sized)) -> Self {
        Self::open().member("data", data).member("auth", &())
    }

    /// As [`Self::data`], for an object that is written member by member.
    pub(super) fn object(fill: impl FnOnce(&mut Object<'_>)) -> Self {
        let mut reply = Self::open();
        reply.body.extend_from_slice(br#""data":"#);
        Object::write(&mut reply.body, fill);
        reply.body.extend_from_slice(br#""auth":null,"#);
        reply
    }

    /// Also repeats the members of `data` at the top level, as the older `sys/` paths do.
    pub(super) fn data_twice(data: &Value) -> Self {
        let members = data.as_object().into_iter().flatten();
        members.fold(Self::data(data), |reply, (name, value)| reply.member(name, value))
    }

    /// Returns a list, or the page that OpenBao's `after` and `limit` select. Vault reports an
    /// empty one as missing.
    pub(super) fn keys(params: Params<'_>, keys: impl IntoIterator<Item = String>) -> Outcome {
        let (after, limit) = params.page()?;
        let mut keys: Vec<_> = keys.into_iter().filter(|key| key.as_str() > &*after).collect();
        keys.sort_unstable();
        keys.truncate(limit);
        (!keys.is_empty())
            .then(|| Self::object(|data| data.member("keys", &keys)))
            .ok_or_else(Error::not_found)
    }

    pub(super) fn auth(auth: &Value) -> Self {
        Self::open().member("data", &()).member("auth", auth)
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Tells clients after how many seconds to read again.
    pub(super) fn with_lease(self, lease_s: u64) -> Self {
        Self { lease_s, ..self }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// Adds a warning to a response with content.
    pub(super) fn with_warning(mut self, warning: impl Into<String>) -> Self {
        self.warnings.push(warning.into());
        self
    }

    fn open() -> Self {
        let mut body = Zeroizing::new(Vec::with_capacity(512));
        body.push(b'{');
        Self { status: StatusCode::OK, body, warnings: Vec::new(), lease_s: 0 }
    }

    fn member(mut self, name: &str, value: &(impl Serialize + ?Sized)) -> Self {
        Object(&mut self.body).member(name, value);
        self
    }

    pub(super) fn into_response(
        mut self,
        request: Option<RequestId>,
        mount_type: &str,
    ) -> Response {
        if self.is_empty() {
            return self.status.into_response();
        }
        // Vault names the engine only with this status.
        let mount_type = if self.status == StatusCode::OK { mount_type } else { "" };
        let warnings = Some(std::mem::take(&mut self.warnings)).filter(|all| !all.is_empty());
        let Self { status, mut body, lease_s, .. } = self;
        body.extend_from_slice(br#""request_id":""#);
        request.iter().for_each(|id| write!(body, "{id}").expect("a vector takes all bytes"));
        body.extend_from_slice(br#"","#);
        let mut envelope = Object(&mut body);
        envelope.member("lease_duration", &lease_s);
        envelope.member("warnings", &warnings);
        envelope.member("mount_type", mount_type);
        body.extend_from_slice(br#""lease_id":"","renewable":false,"wrap_info":null}"#);
        body.push(b'\n');
        json_response(status, wiped(std::mem::take(&mut *body)))
    }
}

/// A JSON object that is being written. Each value is followed by a comma.
pub(super) struct Object<'a>(&'a mut Vec<u8>);

impl Object<'_> {
    fn write(json: &mut Vec<u8>, fill: impl FnOnce(&mut Object<'_>)) {
        json.push(b'{');
        fill(&mut Object(json));
        close(json, b'}');
    }

    fn name(&mut self, name: &str) {
        serde_json::to_writer(&mut *self.0, name).expect("a string serializes");
        self.0.push(b':');
    }

    pub(super) fn member(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        self.name(name);
        serde_json::to_writer(&mut *self.0, value).expect("our responses have string keys");
        self.0.push(b',');
    }

    /// Adds bytes as base64, after a prefix that needs no escaping. `serde_json` would spend longer
    /// on looking for characters to escape than the encryption took.
    pub(super) fn base64(&mut self, name: &str, prefix: &str, bytes: &[u8]) {
        self.name(name);
        let (json, len) = (&mut *self.0, 4 * bytes.len().div_ceil(3));
        json.reserve(prefix.len() + len + ENVELOPE_BYTES);
        json.push(b'"');
        json.extend_from_slice(prefix.as_bytes());
        let start = json.len();
        json.resize(start + len, 0);
        BASE64.encode_slice(bytes, &mut json[start..]).expect("3 bytes give 4 characters");
        json.extend_from_slice(br#"","#);
    }

    /// Adds a list with an object for each item.
    pub(super) fn list<T>(
        &mut self,
        name: &str,
        items: impl Iterator<Item = T>,
        fill: impl Fn(&mut Object<'_>, T),
    ) {
        self.name(name);
        self.0.push(b'[');
        items.for_each(|item| Self::write(self.0, |object| fill(object, item)));
        close(self.0, b']');
    }
}

fn close(json: &mut Vec<u8>, bracket: u8) {
    json.pop_if(|last| *last == b',');
    json.extend_from_slice(&[bracket, b',']);
}

/// Writes a time as RFC 3339, in UTC.
pub(super) fn time(unix_ms: u64) -> String {
    Utc(unix_ms).to_string()
}
