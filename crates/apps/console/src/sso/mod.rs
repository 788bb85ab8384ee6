//! Single sign-on: OpenID Connect's authorization code flow with PKCE (RFC 7636).
//!
//! The ID token becomes the session's bearer token. The nodes verify its signature and expiry, and
//! map it to a caller. This module checks what they cannot: that the token was issued to this
//! console, for the attempt that this browser started.

mod attempt;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::header;
use ring::hmac;
use serde::Deserialize;
use serde_json::Value;
use twinkeep_files::text::plain;
use twinkeep_outbound::{Client, Limits, trusting};
use url::Url;
use zeroize::Zeroizing;

pub(crate) use self::attempt::Attempt;
use crate::problem::{Problem, Result};
use crate::session::random;
use crate::sign_in::refused;
use crate::view::now_ms;

const LIMITS: Limits = Limits { time: Duration::from_secs(10), response_bytes: 256 << 10 };
const DESCRIPTION_CHARS_MAX: usize = 512;

/// A team console's registration at an OpenID Connect provider.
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

/// An OpenID Connect provider. It is contacted only during a sign-in.
pub struct Provider {
    registration: Registration,
    http: Client,
    attempt_key: hmac::Key,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// Checks an issuer URL, and returns it unchanged.
///
/// # Errors
/// The form that it must have.
pub fn issuer(text: &str) -> Result<String, &'static str> {
    let url = https(text).ok().filter(|url| url.query().is_none() && url.fragment().is_none());
    match url {
        Some(url) if !url.path().contains("/.well-known/") => Ok(text.trim().to_owned()),
        _ => Err("write the https:// URL in the provider's `iss` claim, without /.well-known/…"),
    }
}

impl Provider {
    /// Creates a provider that is verified with `ca_pem`, or the system's CAs if that is empty.
    ///
    /// # Errors
    /// If `ca_pem` has no certificate.
    pub fn new(registration: Registration, ca_pem: &str) -> Result<Self, twinkeep_outbound::Error> {
        // No allow-list: the console's operator chooses the provider, and no user can.
        let http = Client::new(None, trusting(ca_pem)?);
        let attempt_key = hmac::Key::new(hmac::HMAC_SHA256, random().as_bytes());
        Ok(Self { registration, http, attempt_key })
    }

    /// Starts an attempt. Returns the provider's sign-in page, and the value of the browser's
    /// cookie.
    pub(crate) async fn start(&self, redirect_uri: &str) -> Result<(Url, String)> {
        let discovery = self.discover().await.map_err(failed)?;
        let mut url = https(&discovery.authorization_endpoint).map_err(failed)?;
        let (attempt, cookie) = Attempt::start(&self.attempt_key, now_ms());
        let mut scopes = vec!["openid"];
        scopes.extend(
            self.registration.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"),
        );
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.registration.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        Ok((url, cookie))
    }

    /// Returns the attempt that a callback belongs to.
    pub(crate) fn resume(&self, cookie: &str, state: &str) -> Result<Attempt> {
        Attempt::resume(&self.attempt_key, cookie, state, now_ms())
            .ok_or_else(|| refused(t!("sign-in-wrong-state")))
    }

    /// Exchanges an authorization code for an ID token.
    pub(crate) async fn redeem(
        &self,
        attempt: &Attempt,
        code: &str,
        redirect_uri: &str,
    ) -> Result<String> {
        let discovery = self.discover().await.map_err(failed)?;
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        let request = self.registration.token_request(&discovery, &grant).map_err(failed)?;
        let response = self.send(request).await.map_err(failed)?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if let Some(error) = body["error"].as_str() {
            let description = body["error_description"].as_str().unwrap_or_default();
            // Not shown: unlike the callback, this response is not meant for the user.
            log_refusal(error, &self.registration.redact(description, &[code, &attempt.verifier]));
            return Err(refusal(error, ""));
        }
        let token = body["id_token"].as_str().ok_or_else(|| {
            failed(format!("the token endpoint returned {} and no ID token", response.status()))
        })?;
        self.registration.check(token, &attempt.nonce)?;
        Ok(token.to_owned())
    }

    async fn discover(&self) -> Result<Discovery, String> {
        let issuer = &self.registration.issuer;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let request = http::Request::get(https(&url)?.as_str()).body(Bytes::new());
        let response = self.send(request.map_err(|error| error.to_string())?).await?;
        let discovery: Discovery = serde_json::from_slice(response.body()).map_err(|error| {
            format!("{url} returned {} and no discovery document: {error}", response.status())
        })?;
        if discovery.issuer != *issuer {
            return Err(format!(
                "--oidc-issuer is {issuer}, but the provider calls itself {:.256}",
                discovery.issuer
            ));
        }
        Ok(discovery)
    }

    async fn send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, String> {
        let url = request.uri().clone();
        self.http.send(request, LIMITS).await.map_err(|error| format!("{url}: {error}"))
    }
}

impl Registration {
    fn token_request(
        &self,
        discovery: &Discovery,
        grant: &[(&str, &str)],
    ) -> Result<http::Request<Bytes>, String> {
        let mut request = http::Request::post(https(&discovery.token_endpoint)?.as_str())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(grant);
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let has_basic =
            methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic"));
        match &self.client_secret {
            Some(secret) if has_basic => {
                // RFC 6749, 2.3.1: both parts are form-encoded first.
                let parts = [self.client_id.as_str(), secret.as_str()].map(|part| {
                    form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>()
                });
                let basic = format!("Basic {}", BASE64_STANDARD.encode(parts.join(":")));
                request = request.header(header::AUTHORIZATION, basic);
            }
            secret => {
                form.append_pair("client_id", &self.client_id);
                form.extend_pairs(secret.iter().map(|secret| ("client_secret", secret.as_str())));
            }
        }
        request.body(form.finish().into()).map_err(|error| error.to_string())
    }

    /// Removes the secrets of a token request from a response that quotes them.
    fn redact(&self, text: &str, grant: &[&str]) -> String {
        let secrets =
            self.client_secret.iter().map(|secret| secret.as_str()).chain(grant.iter().copied());
        secrets.filter(|secret| !secret.is_empty()).fold(text.to_owned(), |text, secret| {
            let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
            text.replace(secret, "[redacted]").replace(&encoded, "[redacted]")
        })
    }

    /// Checks the claims of an ID token (OpenID Connect Core, 3.1.3.7).
    fn check(&self, token: &str, nonce: &str) -> Result<()> {
        // No session starts before a node has verified the signature of this same token.
        let claims: Value =
            jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| {
                failed("the ID token is not a signed JWT; turn off its encryption".to_owned())
            })?;
        let is_client = |claim: &Value| *claim == *self.client_id;
        let audiences =
            claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let checks = [
            ("iss", claims["iss"] == *self.issuer),
            ("aud", audiences.iter().any(is_client)),
            ("azp", claims.get("azp").map_or(audiences.len() == 1, is_client)),
            ("nonce", claims["nonce"] == *nonce),
        ];
        match checks.into_iter().find(|(_, holds)| !holds) {
            Some((claim, _)) => Err(refused(t!("sign-in-wrong-claim", claim = claim))),
            None => Ok(()),
        }
    }
}

/// Offers a text as a cookie, an ID token and an issuer.
pub(crate) fn fuzz(text: &str) {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"fuzz");
    assert!(Attempt::resume(&key, text, text, 1).is_none());
    let (issuer, client_id) = (issuer(text).unwrap_or_default(), "kms".to_owned());
    let registration = Registration { issuer, client_id, client_secret: None, scopes: Vec::new() };
    // No token contains itself as its nonce.
    assert!(registration.check(text, text).is_err());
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

fn one_line(text: &str) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    plain(&format!("{:.DESCRIPTION_CHARS_MAX$}", words.join(" ")))
}

/// Logs the cause, which may name internal hosts, instead of showing it to a stranger.
fn failed(error: String) -> Problem {
    tracing::error!(error, "single sign-on failed");
    Problem::unavailable(t!("sign-in-provider-failed"))
}

fn https(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https");
    url.ok_or_else(|| format!("{text:.256} is not an https:// URL"))
}
