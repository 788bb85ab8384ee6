//! The text of a short-lived token: `tks_`, then its claims in CBOR and their HMAC-SHA-256, in
//! URL-safe base64. No I/O and no clock.
//!
//! A session token of AWS STS has another prefix and another MAC, so it is no bearer token.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use twinkeep_core::id::{Accessor, ClusterId, Incarnation, TokenId};
use twinkeep_core::login::Claims;
use zeroize::Zeroizing;

use crate::error::CallError;

/// What every short-lived token starts with.
pub const PREFIX: &str = "tks_";
const MAC_BYTES: usize = 32;

/// The prefix of a kind of token, and the label of its MAC.
type Kind = (&'static str, &'static [u8]);
const BEARER: Kind = (PREFIX, b"twinkeep-token-v1");
const SESSION: Kind = ("tka_", b"twinkeep-aws-session-v1");

/// The random bytes of a token's id. A checksum follows them.
const ID_RANDOM_BYTES: usize = 12;

/// Generates the id of a short-lived token. No node stores it, so only its checksum tells it from
/// a mistyped id, or from that of another cluster.
pub fn new_id(cluster: ClusterId) -> Result<TokenId, CallError> {
    let mut bytes = [0; 16];
    twinkeep_crypto::random::fill(&mut bytes)?;
    Ok(with_checksum(cluster, bytes))
}

/// Tells whether an id may be that of one of this cluster's short-lived tokens.
#[must_use]
pub fn is_own_id(cluster: ClusterId, id: TokenId) -> bool {
    with_checksum(cluster, *id.as_bytes()) == id
}

fn with_checksum(cluster: ClusterId, mut bytes: [u8; 16]) -> TokenId {
    let (random, checksum) = bytes.split_at_mut(ID_RANDOM_BYTES);
    let hash = digest::digest(&digest::SHA256, &[&cluster.as_bytes()[..], random].concat());
    checksum.copy_from_slice(&hash.as_ref()[..checksum.len()]);
    TokenId::from_bytes(bytes)
}

/// The key of a cluster's tokens and secret ids.
pub struct MacKey {
    key: hmac::Key,
    incarnation: Incarnation,
    /// Two restores of one backup can have the same incarnation.
    restore: [u8; 16],
}

impl MacKey {
    /// Prepares the key for an incarnation, with the id of the last restore.
    #[must_use]
    pub fn new(secret: &[u8], incarnation: Incarnation, restore: Option<[u8; 16]>) -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, secret),
            incarnation,
            restore: restore.unwrap_or_default(),
        }
    }

    fn mac(&self, parts: &[&[u8]]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.key);
        parts.iter().for_each(|part| context.update(part));
        context.sign()
    }

    fn token_mac(&self, label: &[u8], claims: &[u8]) -> hmac::Tag {
        self.mac(&[label, &self.incarnation.get().to_be_bytes(), &self.restore, claims])
    }

    /// Writes a token.
    #[must_use]
    pub fn issue(&self, claims: &Claims) -> String {
        self.write(BEARER, claims)
    }

    /// Writes a session token.
    #[must_use]
    pub fn issue_session(&self, claims: &Claims) -> String {
        self.write(SESSION, claims)
    }

    /// Derives the secret access key of a session token: 40 characters, as at AWS.
    #[must_use]
    pub fn session_secret(&self, session_token: &str) -> Zeroizing<String> {
        let mac = self.mac(&[b"twinkeep-aws-secret-v1", session_token.as_bytes()]);
        Zeroizing::new(STANDARD.encode(&mac.as_ref()[..30]))
    }

    fn write(&self, (prefix, label): Kind, claims: &Claims) -> String {
        let claims = minicbor::to_vec(claims).expect("writing to memory cannot fail");
        let bytes = Zeroizing::new([&claims, self.token_mac(label, &claims).as_ref()].concat());
        let mut text = String::with_capacity(2 * bytes.len()) + prefix;
        URL_SAFE_NO_PAD.encode_string(&bytes, &mut text);
        text
    }

    /// Returns the claims of a token that this incarnation has issued.
    #[must_use]
    pub fn verify(&self, text: &str) -> Option<Claims> {
        self.read(BEARER, text)
    }

    /// As [`Self::verify`], for a session token.
    #[must_use]
    pub fn verify_session(&self, text: &str) -> Option<Claims> {
        self.read(SESSION, text)
    }

    fn read(&self, (prefix, label): Kind, text: &str) -> Option<Claims> {
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text.strip_prefix(prefix)?).ok()?);
        let (claims, mac) = bytes.split_last_chunk::<MAC_BYTES>()?;
        verify_slices_are_equal(self.token_mac(label, claims).as_ref(), mac).ok()?;
        minicbor::decode(claims).ok()
    }

    /// Returns the accessor of a role's secret id. Surrounding white space is ignored.
    #[must_use]
    pub fn accessor(&self, role: TokenId, secret_id: &str) -> Accessor {
        let mac =
            self.mac(&[b"twinkeep-secret-id-v1", role.as_bytes(), secret_id.trim().as_bytes()]);
        Accessor::from_bytes(*mac.as_ref().first_chunk().expect("the MAC has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::InstanceId;
    use twinkeep_core::login::{Link, Source};

    use super::*;

    fn claims(seed: u8) -> Claims {
        let own = Link { id: TokenId::from_bytes([seed; 16]), expires_ms: 1 << seed };
        Claims {
            own,
            caller: "a".repeat(usize::from(seed) + 1).parse().unwrap(),
            source: Source::Token { id: own.id, tenant: InstanceId::CLUSTER },
            issued_ms: 1,
            max_ms: None,
            parents: vec![own; usize::from(seed) % 5],
            aws_session: None,
            holder: None,
        }
    }

    fn key() -> MacKey {
        MacKey::new(&[1; 32], Incarnation::FIRST, None)
    }

    /// The expected text was computed with Python's `hmac`.
    #[test]
    fn the_format_is_stable() {
        assert_eq!(
            key().issue(&claims(0)),
            "tks_hoJQAAAAAAAAAAAAAAAAAAAAAAFhYYICglAAAAAAAAAAAAAAAAAAAAAAUAAAAAAAAAA\
             AAAAAAAAAAAAB9oBvg6lYXukZrbc7a6KbzBh7kfnozajA5GPRteqAoXsNeg"
        );
        assert_eq!(
            key().accessor(TokenId::from_bytes([0; 16]), "secret\r\n").to_string(),
            "sid-01d8f0d66e62ec6c7b9b6e444464c97c"
        );
    }

    #[test]
    fn every_change_of_a_token_is_refused() {
        let key = key();
        for claims in (0..12).map(claims) {
            let token = key.issue(&claims);
            assert_eq!(key.verify(&token), Some(claims));
            for at in 0..token.len() {
                assert_eq!(key.verify(&token[..at]), None);
                for other in
                    ["A", "B", "=", "é", ""].into_iter().filter(|one| **one != token[at..=at])
                {
                    assert_eq!(key.verify(&[&token[..at], other, &token[at + 1..]].concat()), None);
                }
            }
        }
    }

    #[test]
    fn another_key_incarnation_or_restore_refuses_a_token() {
        let token = key().issue(&claims(1));
        for (secret, incarnation, restore) in [(2, 1, None), (1, 2, None), (1, 1, Some([1; 16]))] {
            let other = MacKey::new(&[secret; 32], Incarnation::new(incarnation).unwrap(), restore);
            assert_eq!(other.verify(&token), None);
        }
    }
}
