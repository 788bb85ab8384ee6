//! The OpenID Connect client of the command line and the console (ADR 128).
//!
//! The `oauth2` crate implements the grants. The ID token becomes the caller's bearer token, and
//! the nodes verify its signature and expiry. This crate checks what they cannot: that the token
//! was issued to this client, for the attempt that this user started.

mod claims;
mod error;
mod loopback;
mod provider;
mod response;
mod transport;

use oauth2::{CsrfToken, PkceCodeChallenge, PkceCodeVerifier};
use zeroize::Zeroizing;

pub use self::error::{Error, one_line};
pub use self::loopback::Loopback;
pub use self::provider::{Device, Provider};

/// A client's registration at a provider.
pub struct Registration {
    /// The provider's issuer URL, exactly as in its tokens.
    pub issuer: String,
    /// The client id, which is also the audience of ID tokens.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<Zeroizing<String>>,
    /// Scopes to request besides `openid`.
    pub scopes: Vec<String>,
}

/// The secrets of one sign-in attempt. Each has 32 random bytes in base64url.
pub struct Attempt {
    /// Ties the redirect to the attempt.
    pub state: String,
    /// Ties the ID token to the attempt.
    pub nonce: String,
    /// Ties the authorization code to the attempt (RFC 7636).
    pub verifier: String,
}

impl Attempt {
    fn random() -> Self {
        let [state, nonce, verifier] = [32; 3].map(CsrfToken::new_random_len);
        Self {
            state: state.into_secret(),
            nonce: nonce.into_secret(),
            verifier: verifier.into_secret(),
        }
    }

    fn challenge(&self) -> PkceCodeChallenge {
        PkceCodeChallenge::from_code_verifier_sha256(&PkceCodeVerifier::new(self.verifier.clone()))
    }
}

/// The result of a grant. The access token is dropped, because no node needs it.
pub struct Tokens {
    /// The credential for the cluster.
    pub id_token: Zeroizing<String>,
    /// The ID token's `exp` claim.
    pub expires_unix: u64,
    /// `None` if the provider gave no new one.
    pub refresh_token: Option<Zeroizing<String>>,
}

/// Checks an issuer URL, and returns it unchanged.
///
/// # Errors
/// The form that it must have.
pub fn issuer(text: &str) -> Result<String, &'static str> {
    let url = transport::https(text).ok();
    match url.filter(|url| url.query().is_none() && url.fragment().is_none()) {
        Some(url) if !url.path().contains("/.well-known/") => Ok(text.trim().to_owned()),
        _ => Err("write the https:// URL in the provider's `iss` claim, without /.well-known/…"),
    }
}

/// Offers a text as an issuer, an ID token and the query of a redirect.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    let (issuer, client_id) = (issuer(text).unwrap_or_default(), "kms".to_owned());
    let registration = Registration { issuer, client_id, client_secret: None, scopes: Vec::new() };
    // No token contains itself as its nonce, and no query contains a longer state.
    assert!(claims::check(&registration, text, Some(text)).is_err());
    assert!(loopback::code(text, &format!("{text}{text}{text}x"), "").is_none());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn other_tokens_and_redirects_are_refused(text in "(state=|code=|e30[.]|&|.{0,9}){0,9}") {
            super::fuzz(&text);
        }
    }
}
