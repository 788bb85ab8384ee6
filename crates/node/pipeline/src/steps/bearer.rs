//! Bearer tokens as they arrive, and the text of those that the cluster issues: `tkt_`, the token's
//! id and 256 random bits, in hex.

use std::fmt::{self, Write as _};
use std::hint::black_box;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_core::id::{InstanceId, TokenId};
use twinkeep_net::ConnectInfo;
use zeroize::Zeroizing;

use crate::error::Unauthenticated;
use crate::parse::jwt::TOO_LONG;
use crate::state::caller::PresentedGroups;

/// Starts the text of a stored token.
pub const PREFIX: &str = "tkt_";

/// A token or JWT that has not been checked yet.
#[derive(Clone)]
pub struct Bearer(pub(super) Arc<Presented>);

/// The text of a token, and what follows from the text alone.
pub(super) struct Token {
    /// Boxed, because a `String` is wiped byte by byte.
    pub(super) text: Zeroizing<Box<str>>,
    pub(super) sha256: [u8; 32],
    /// `None` for a JWT or a short-lived token.
    pub(super) id: Option<TokenId>,
}

impl Token {
    fn new(text: &str) -> Arc<Self> {
        let id = text
            .strip_prefix(PREFIX)
            .and_then(|rest| [TokenId::PREFIX, rest.get(..32)?].concat().parse().ok());
        Arc::new(Self { sha256: sha256(text), text: Zeroizing::new(text.into()), id })
    }

    /// Reads every byte wherever the texts differ, because a proxy's callers share a connection.
    /// Unlike the libraries' comparisons, this one is vectorized.
    fn has_text(&self, text: &str) -> bool {
        let pairs = self.text.bytes().zip(text.bytes());
        self.text.len() == text.len() && black_box(pairs.fold(0, |all, (a, b)| all | (a ^ b))) == 0
    }
}

/// The token that a connection has last authenticated with, so that its calls need not copy and
/// hash the token again. Each call still authenticates it. The default keeps nothing.
#[derive(Clone, Default)]
pub struct LastToken(Option<Arc<Mutex<Option<Arc<Token>>>>>);

impl LastToken {
    pub(super) fn for_connection() -> Self {
        Self(Some(Arc::default()))
    }

    fn find(&self, text: &str) -> Option<Arc<Token>> {
        self.0.as_ref()?.lock().clone().filter(|token| token.has_text(text))
    }
}

impl fmt::Debug for LastToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastToken").finish_non_exhaustive()
    }
}

/// A token in one request.
pub(super) struct Presented {
    token: Arc<Token>,
    /// Where a token that is new on its connection is kept once it has been accepted.
    keep_in: LastToken,
    /// The default instance of the JWT's rule, as of its last verification.
    pub(super) default_instance: Mutex<Option<InstanceId>>,
    /// Its groups, as of its last verification.
    pub(super) groups: Mutex<Option<Arc<PresentedGroups>>>,
    /// The instance to which a short-lived token is confined, once its MAC was verified.
    pub(super) instance: OnceLock<Option<InstanceId>>,
    pub(super) connection: Option<ConnectInfo>,
    /// Set if a front end had it checked in advance, and then discarded the request.
    pub(super) refusal: OnceLock<Unauthenticated>,
}

impl Deref for Presented {
    type Target = Token;

    fn deref(&self) -> &Token {
        &self.token
    }
}

impl Presented {
    /// Keeps the token for the connection's next calls.
    pub(super) fn keep(&self) {
        if let Some(last) = &self.keep_in.0 {
            *last.lock() = Some(Arc::clone(&self.token));
        }
    }

    pub(super) fn is_short_lived(&self) -> bool {
        self.text.starts_with(crate::parse::login_token::PREFIX)
    }
}

impl Bearer {
    /// Reads the value of an `authorization` header.
    pub(super) fn parse(
        header: &[u8],
        connection: Option<&ConnectInfo>,
        last: &LastToken,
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
        Ok(match last.find(text) {
            Some(token) => Self::of(token, LastToken::default(), connection),
            None => Self::of(Token::new(text), last.clone(), connection),
        })
    }

    pub(super) fn new(text: &str) -> Self {
        Self::of(Token::new(text), LastToken::default(), None)
    }

    fn of(token: Arc<Token>, keep_in: LastToken, connection: Option<&ConnectInfo>) -> Self {
        Self(Arc::new(Presented {
            token,
            keep_in,
            default_instance: Mutex::default(),
            groups: Mutex::default(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_reuses_only_the_same_accepted_token_and_no_verdict() {
        let last = LastToken::for_connection();
        let parse = |header: &str| Bearer::parse(header.as_bytes(), None, &last).unwrap().0;
        let first = parse("Bearer abc");
        assert!(last.find("abc").is_none());
        first.keep();
        first.refusal.get_or_init(|| Unauthenticated::TokenExpired);
        let second = parse("bearer abc");
        assert!(Arc::ptr_eq(&first.token, &second.token) && second.refusal.get().is_none());
        for other in ["ab", "abcd", "abd", "bbc"] {
            assert_eq!(parse(&format!("Bearer {other}")).sha256, sha256(other));
        }
    }
}
