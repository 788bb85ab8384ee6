//! What an error says to people and to programs.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use twinkeep_proto::v1::ErrorReason;

/// The message of an [`Error`](crate::Error), with the service's reason and the request id.
///
/// It dereferences to the text, which also shows both values to people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Detail {
    text: String,
    pub(crate) reason: Option<ErrorReason>,
    pub(crate) request_id: Option<Box<str>>,
    /// The encoded issuers at which a caller without a credential can sign in.
    pub(crate) sign_in: Box<[Bytes]>,
}

impl Detail {
    /// Sets the reason, and appends ` [REASON]` to the text.
    #[must_use]
    pub fn with_reason(mut self, reason: ErrorReason) -> Self {
        let name = reason.as_str_name().trim_start_matches("ERROR_REASON_");
        self.text = format!("{} [{name}]", self.text);
        Self { reason: Some(reason), ..self }
    }

    /// Sets the request id, and appends it to the text.
    pub(crate) fn with_request_id(mut self, id: &str) -> Self {
        self.text = format!("{} (request {id})", self.text);
        Self { request_id: Some(id.into()), ..self }
    }

    /// Returns another text with the same reason and request id.
    pub(crate) fn reworded(&self, text: String) -> Self {
        Self { text, ..self.clone() }
    }
}

impl From<String> for Detail {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

impl From<&str> for Detail {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Deref for Detail {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(formatter)
    }
}
