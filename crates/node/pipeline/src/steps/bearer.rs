//! Bearer tokens as they arrive, and the text of those that the cluster issues: `tkt_`, the token's
//! id and 256 random bits, in hex.

use std::fmt::{self, Write as _};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_core::id::{InstanceId, TokenId};
use twinkeep_net::ConnectInfo;
use zeroize::Zeroizing;

use crate::error::Unauthenticated;
use crate::parse::jwt::TOO_LONG;

/// Starts the text of a stored token.
pub const PREFIX: &str = "tkt_";

/// A token or JWT that has not been checked yet.
#[derive(Clone)]
pub struct Bearer(pub(super) Arc<Presented>);

pub(super) struct Presented {
    pub(super) text: Zeroizing<String>,
    pub(super) sha256: [u8; 32],
    /// `None` for a JWT or a short-lived token.
    pub(super) id: Option<TokenId>,
    /// The default instance of the JWT's rule, as of its last verification.
    pub(super) default_instance: Mutex<Option<InstanceId>>,
    /// The instance to which a short-lived token is confined, once its MAC was verified.
    pub(super) instance: OnceLock<Option<InstanceId>>,
    pub(super) connection: Option<ConnectInfo>,
    /// Set if a front end had it checked in advance, and then discarded the request.
    pub(super) refusal: OnceLock<Unauthenticated>,
}

impl Presented {
    pub(super) fn is_short_lived(&self) -> bool {
        self.text.starts_with(crate::parse::login_token::PREFIX)
    }
}

impl Bearer {
    /// Reads the value of an `authorization` header.
    pub(super) fn parse(
        header: &[u8],
        connection: Option<&ConnectInfo>,
    ) -> Result<Self, &'static str> {
        let parts =
            std::str::from_utf8(header).ok().and_then(|header| header.trim().split_once(' '));
        let (_, text) = parts
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or("the authorization header must be `Bearer TOKEN`")?;
        let text = text.trim_start();
        if text.len() > BEARER_BYTES_MAX {
            return Err(TOO_LONG);
        }
        Ok(Self::new(Zeroizing::new(text.to_owned()), connection))
    }

    pub(super) fn new(text: Zeroizing<String>, connection: Option<&ConnectInfo>) -> Self {
        let id = text
            .strip_prefix(PREFIX)
            .and_then(|rest| [TokenId::PREFIX, rest.get(..32)?].concat().parse().ok());
        Self(Arc::new(Presented {
            sha256: sha256(text.as_bytes()),
            text,
            id,
            default_instance: Mutex::default(),
            instance: OnceLock::new(),
            connection: connection.cloned(),
            refusal: OnceLock::new(),
        }))
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bearer").field("id", &self.0.id).finish_non_exhaustive()
    }
}

/// Returns the SHA-256 digest of a credential.
pub fn sha256(bytes: impl AsRef<[u8]>) -> [u8; 32] {
    digest(&SHA256, bytes.as_ref()).as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

/// Writes a new token.
pub fn token_text(id: TokenId, secret: &[u8]) -> String {
    let mut text = String::with_capacity(128);
    text.push_str(PREFIX);
    for byte in id.as_bytes().iter().chain(secret) {
        write!(text, "{byte:02x}").expect("a string grows");
    }
    text
}
