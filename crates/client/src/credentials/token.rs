//! The bearer token that requests carry.

use std::io;
use std::path::PathBuf;

use parking_lot::RwLock;
use tonic::codegen::http::HeaderValue;
use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_files::input;
use zeroize::Zeroizing;

use crate::builder::BuildError;

/// The value of the `authorization` header, if there is one yet.
#[derive(Debug, Default)]
pub(crate) struct Token(RwLock<Option<HeaderValue>>);

impl Token {
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        self.0.read().clone()
    }

    /// Returns whether the header changed.
    pub(crate) fn replace(&self, header: HeaderValue) -> bool {
        self.0.write().replace(header.clone()) != Some(header)
    }
}

/// Where a token comes from.
pub(crate) enum TokenSource {
    Text(Zeroizing<String>),
    File(PathBuf),
}

impl TokenSource {
    pub(crate) fn read(&self) -> Result<HeaderValue, BuildError> {
        let text = match self {
            Self::Text(text) => text.clone(),
            Self::File(path) => input::secret(path).map_err(|source| {
                let is_token = path
                    .to_str()
                    .is_some_and(|text| text.starts_with("tkt_") || text.starts_with("eyJ"));
                BuildError::Read {
                    path: if is_token {
                        "the token file (give its path, not the token)".into()
                    } else {
                        path.clone()
                    },
                    source,
                }
            })?,
        };
        header(input::decode_str(&text).trim()).ok_or_else(|| BuildError::Read {
            path: if let Self::File(path) = self { path.clone() } else { "the token".into() },
            source: io::Error::new(
                io::ErrorKind::InvalidData,
                "expected one token of at most 16 KiB, and nothing else",
            ),
        })
    }
}

/// Returns the `authorization` header of a token; `None` if the text cannot be a token.
pub(super) fn header(token: &str) -> Option<HeaderValue> {
    let is_token = (1..=BEARER_BYTES_MAX).contains(&token.len())
        && token.bytes().all(|byte| byte.is_ascii_graphic());
    let mut header = HeaderValue::from_str(&Zeroizing::new(format!("Bearer {token}"))).ok()?;
    header.set_sensitive(true);
    is_token.then_some(header)
}
