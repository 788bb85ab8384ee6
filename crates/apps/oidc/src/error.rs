//! Why a sign-in fails.

use std::fmt::Display;

use oauth2::{ErrorResponseType, RequestTokenError, StandardErrorResponse};
use twinkeep_files::text::plain;

const TEXT_CHARS_MAX: usize = 512;

/// Why a provider gave no usable token. No text has a secret or a control character.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The provider cannot be reached, or does not follow the protocol.
    #[error("{0}")]
    Failed(String),
    /// The provider refused the request.
    #[error("the identity provider refused ({code}) {description}")]
    Refused {
        /// Its error code, such as `access_denied`.
        code: String,
        /// Its explanation, which may be empty.
        description: String,
    },
    /// This claim of the ID token belongs to another client or attempt.
    #[error("the ID token's {0} claim does not match this sign-in")]
    WrongClaim(&'static str),
}

impl Error {
    pub(crate) fn failed(text: impl Display) -> Self {
        Self::Failed(one_line(&text.to_string()))
    }

    pub(crate) fn refused(code: &str, description: &str) -> Self {
        Self::Refused { code: one_line(code), description: one_line(description) }
    }

    /// Converts the error of a request, and removes the `secrets` that the response may quote.
    pub(crate) fn of<T: ErrorResponseType + Display + 'static>(
        error: RequestTokenError<Self, StandardErrorResponse<T>>,
        secrets: &[&str],
    ) -> Self {
        match error {
            RequestTokenError::ServerResponse(response) => {
                let description = response.error_description().map_or("", String::as_str);
                Self::refused(&response.error().to_string(), &redact(description, secrets))
            }
            RequestTokenError::Request(error) => error,
            // The parser's own message may quote a token.
            RequestTokenError::Parse(..) => {
                Self::failed("the identity provider's response is not valid OAuth 2.0")
            }
            RequestTokenError::Other(text) => Self::failed(text),
        }
    }
}

/// Returns a provider's text as one line of limited length, without control characters.
#[must_use]
pub fn one_line(text: &str) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    plain(&format!("{:.TEXT_CHARS_MAX$}", words.join(" ")))
}

fn redact(text: &str, secrets: &[&str]) -> String {
    secrets.iter().filter(|secret| !secret.is_empty()).fold(text.to_owned(), |text, secret| {
        let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        text.replace(secret, "[redacted]").replace(&encoded, "[redacted]")
    })
}

#[cfg(test)]
mod tests {
    use oauth2::basic::BasicErrorResponseType::InvalidGrant;

    use super::*;

    #[test]
    fn refusal_is_one_line_without_secrets() {
        let text = "bad\r\na+b, a%2Bb or c0de".to_owned();
        let response = StandardErrorResponse::new(InvalidGrant, Some(text), None);
        let error = Error::of(RequestTokenError::ServerResponse(response), &["a+b", "c0de", ""]);
        let expected = "(invalid_grant) bad [redacted], [redacted] or [redacted]";
        assert!(error.to_string().ends_with(expected), "{error}");
    }
}
