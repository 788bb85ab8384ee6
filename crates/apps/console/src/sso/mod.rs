//! Single sign-on: OpenID Connect's authorization code flow, with [`twinkeep_oidc`].
//!
//! The ID token becomes the session's bearer token. No session starts before a node has verified
//! it, and mapped it to a caller.

pub(crate) mod attempt;
#[cfg(test)]
mod tests;

use ring::hmac;
use twinkeep_oidc::{Attempt, Error, one_line};
pub use twinkeep_oidc::{Registration, issuer};

use crate::problem::{Problem, Result};
use crate::session::random;
use crate::sign_in::refused;
use crate::view::now_ms;

/// An OpenID Connect provider. It is contacted only during a sign-in.
pub struct Provider {
    oidc: twinkeep_oidc::Provider,
    attempt_key: hmac::Key,
}

impl Provider {
    /// Creates a provider that is verified with `ca_pem`, or the system's CAs if that is empty.
    ///
    /// # Errors
    /// If `ca_pem` has no certificate.
    pub fn new(registration: Registration, ca_pem: &str) -> Result<Self, twinkeep_outbound::Error> {
        let attempt_key = hmac::Key::new(hmac::HMAC_SHA256, random().as_bytes());
        Ok(Self { oidc: twinkeep_oidc::Provider::new(registration, ca_pem)?, attempt_key })
    }

    /// Starts an attempt. Returns the provider's sign-in page, and the value of the browser's
    /// cookie.
    pub(crate) async fn start(&self, redirect_uri: &str) -> Result<(url::Url, String)> {
        let (attempt, cookie) = attempt::start(&self.attempt_key, now_ms());
        Ok((self.oidc.page(&attempt, redirect_uri).await.map_err(problem)?, cookie))
    }

    /// Returns the attempt that a callback belongs to.
    pub(crate) fn resume(&self, cookie: &str, state: &str) -> Result<Attempt> {
        attempt::resume(&self.attempt_key, cookie, state, now_ms())
            .ok_or_else(|| refused(t!("sign-in-wrong-state")))
    }

    /// Exchanges an authorization code for an ID token.
    pub(crate) async fn redeem(
        &self,
        attempt: &Attempt,
        code: &str,
        redirect_uri: &str,
    ) -> Result<String> {
        let tokens = Box::pin(self.oidc.redeem(attempt, code, redirect_uri)).await;
        Ok(tokens.map_err(problem)?.id_token.as_str().to_owned())
    }
}

/// Offers a text as a cookie, an ID token and an issuer.
pub(crate) fn fuzz(text: &str) {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"fuzz");
    assert!(attempt::resume(&key, text, text, 1).is_none());
    twinkeep_oidc::fuzz(text);
}

/// Reports the provider's error code, such as `access_denied`, and its description.
pub(crate) fn refusal(code: &str, description: &str) -> Problem {
    let code = format!("{code:.64}");
    refused(match one_line(description) {
        text if text.is_empty() => t!("sign-in-provider-refused", code = code),
        text => t!("sign-in-provider-explained", code = code, description = text),
    })
}

/// Logs the provider's error for the console's operator.
pub(crate) fn log_refusal(code: &str, description: &str) {
    let (code, description) = (one_line(code), one_line(description));
    tracing::error!(code, description, "the identity provider refused a sign-in");
}

/// Logs the cause, which may name internal hosts, instead of showing it to a stranger.
fn problem(error: Error) -> Problem {
    match error {
        Error::Failed(error) => {
            tracing::error!(error, "single sign-on failed");
            Problem::unavailable(t!("sign-in-provider-failed"))
        }
        Error::Refused { code, description } => {
            log_refusal(&code, &description);
            refusal(&code, "")
        }
        Error::WrongClaim(claim) => refused(t!("sign-in-wrong-claim", claim = claim)),
    }
}
