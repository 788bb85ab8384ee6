//! The grants: authorization code with PKCE, device code (RFC 8628) and refresh token.

use std::fmt::Display;
use std::time::Duration;

use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
};
use oauth2::{
    AsyncHttpClient as _, AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponseType, PkceCodeVerifier,
    RedirectUrl, RefreshToken, RequestTokenError, RevocationUrl, Scope,
    StandardDeviceAuthorizationResponse, StandardErrorResponse, StandardRevocableToken,
    TokenResponse as _, TokenUrl,
};
use serde::Deserialize;
use twinkeep_outbound::trusting;
use url::Url;

use crate::response::Response;
use crate::transport::{Transport, https};
use crate::{Attempt, Error, Registration, Tokens, claims, one_line};

const DEVICE_WAIT_MAX: Duration = Duration::from_secs(15 * 60);
const POLL_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Issuers' hosts, and the other hosts that have their pages for device codes.
const DEVICE_HOSTS: [(&str, &[&str]); 2] = [
    ("login.microsoftonline.com", &["microsoft.com", "www.microsoft.com", "login.microsoft.com"]),
    ("accounts.google.com", &["google.com", "www.google.com"]),
];
/// Error codes after which a later request can succeed.
const TRANSIENT: [&str; 3] = ["server_error", "slow_down", "temporarily_unavailable"];

type Client<HasToken> = oauth2::Client<
    BasicErrorResponse,
    Response,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    HasToken,
>;

/// How a sign-in with a device code ends.
pub enum Device {
    /// The user has signed in.
    SignedIn(Tokens),
    /// The provider has no device codes.
    Unsupported,
    /// The page is on this host, which is not the issuer's. The code was not shown.
    ForeignPage(String),
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    device_authorization_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// An OpenID Connect provider. Each method reads its discovery document first.
pub struct Provider {
    registration: Registration,
    http: Transport,
}

impl Provider {
    /// Creates a provider that is verified with `ca_pem`, or the system's CAs if that is empty.
    ///
    /// # Errors
    /// If `ca_pem` has no certificate.
    pub fn new(registration: Registration, ca_pem: &str) -> Result<Self, twinkeep_outbound::Error> {
        // No allow-list: whoever starts the program chooses the provider or the cluster.
        let http = Transport(twinkeep_outbound::Client::new(None, trusting(ca_pem)?));
        Ok(Self { registration, http })
    }

    /// Returns the page at which the user signs in.
    ///
    /// # Errors
    /// [`Error::Failed`].
    pub async fn page(&self, attempt: &Attempt, redirect_uri: &str) -> Result<Url, Error> {
        let (client, discovery) = self.discover().await?;
        let (url, _) = client
            .set_auth_uri(AuthUrl::from_url(https(&discovery.authorization_endpoint)?))
            .set_redirect_uri(redirect(redirect_uri)?)
            .authorize_url(|| CsrfToken::new(attempt.state.clone()))
            .add_scopes(self.scopes())
            .add_extra_param("nonce", attempt.nonce.as_str())
            .set_pkce_challenge(attempt.challenge())
            .url();
        Ok(url)
    }

    /// Exchanges the authorization code from that page for tokens.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn redeem(
        &self,
        attempt: &Attempt,
        code: &str,
        redirect_uri: &str,
    ) -> Result<Tokens, Error> {
        let client = self.discover().await?.0.set_redirect_uri(redirect(redirect_uri)?);
        let response = client
            .exchange_code(AuthorizationCode::new(code.to_owned()))
            .set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier.clone()))
            .request_async(&self.http)
            .await
            .map_err(|error| self.error(error, &[code, &attempt.verifier]))?;
        self.tokens(&response, Some(&attempt.nonce))
    }

    /// Signs in with a device code. `show` gets the page and the code that the user enters there.
    /// The page must be the issuer's unless `any_host` is set, because an issuer that relays
    /// another provider's page and code gets that provider's tokens.
    ///
    /// # Errors
    /// [`Error`], also if the code expires.
    pub async fn device(
        &self,
        any_host: bool,
        show: impl FnOnce(&str, &str),
    ) -> Result<Device, Error> {
        let (client, discovery) = self.discover().await?;
        let Some(url) = discovery.device_authorization_endpoint else {
            return Ok(Device::Unsupported);
        };
        let url = DeviceAuthorizationUrl::from_url(https(&url)?);
        let (client, attempt) = (client.set_device_authorization_url(url), Attempt::random());
        // Keycloak asks for PKCE here too if the client requires it. Others ignore the parameters.
        let started: StandardDeviceAuthorizationResponse = client
            .exchange_device_code()
            .add_scopes(self.scopes())
            .add_extra_param("code_challenge", attempt.challenge().as_str().to_owned())
            .add_extra_param("code_challenge_method", "S256")
            .request_async(&self.http)
            .await
            .map_err(|error| self.error(error, &[]))?;
        let page = https(started.verification_uri())?;
        if !any_host && !is_page_of(&https(self.issuer())?, &page) {
            return Ok(Device::ForeignPage(one_line(page.host_str().unwrap_or_default())));
        }
        show(page.as_str(), &one_line(started.user_code().secret()));
        let sleep =
            |pause: Duration| tokio::time::sleep(pause.clamp(POLL_PAUSE_MIN, DEVICE_WAIT_MAX));
        let response = client
            .exchange_device_access_token(&started)
            .add_extra_param("code_verifier", attempt.verifier.as_str())
            .request_async(&self.http, sleep, Some(started.expires_in().min(DEVICE_WAIT_MAX)))
            .await
            .map_err(|error| self.error(error, &[started.device_code().secret()]))?;
        self.tokens(&response, None).map(Device::SignedIn)
    }

    /// Gets a new ID token. If the provider sends a new refresh token, it replaces `refresh_token`
    /// even on an error, because the provider may refuse the old one from then on.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn refresh(&self, refresh_token: &mut String) -> Result<Tokens, Error> {
        let (client, token) = (self.discover().await?.0, RefreshToken::new(refresh_token.clone()));
        let response = client.exchange_refresh_token(&token).request_async(&self.http).await;
        let response = response.map_err(|error| self.error(error, &[token.secret()]))?;
        if let Some(new) = response.refresh_token() {
            refresh_token.clone_from(new.secret());
        }
        self.tokens(&response, None)
    }

    /// Revokes a refresh token (RFC 7009). Returns `false` if the provider cannot do that.
    ///
    /// # Errors
    /// [`Error::Refused`] if repeating the request cannot help, and otherwise [`Error::Failed`].
    pub async fn revoke(&self, refresh_token: &str) -> Result<bool, Error> {
        let (client, discovery) = self.discover().await?;
        let Some(url) = discovery.revocation_endpoint else { return Ok(false) };
        let client = client.set_revocation_url(RevocationUrl::from_url(https(&url)?));
        let request = client.revoke_token(RefreshToken::new(refresh_token.into()).into());
        match request.map_err(Error::failed)?.request_async(&self.http).await {
            Ok(()) => Ok(true),
            Err(error) => revoked_despite(self.error(error, &[refresh_token])),
        }
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.registration.issuer
    }

    async fn discover(&self) -> Result<(Client<EndpointSet>, Discovery), Error> {
        let issuer = self.issuer();
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let request = http::Request::get(https(&url)?.as_str()).body(Vec::new());
        let response = self.http.call(request.map_err(Error::failed)?).await?;
        let discovery: Discovery = serde_json::from_slice(response.body()).map_err(|error| {
            let status = response.status();
            Error::failed(format!("{url} returned {status} and no discovery document: {error}"))
        })?;
        if discovery.issuer != issuer {
            return Err(Error::failed(format!(
                "the issuer is {issuer}, but the provider calls itself {:.256}",
                discovery.issuer
            )));
        }
        Ok((self.client(&discovery)?, discovery))
    }

    fn client(&self, discovery: &Discovery) -> Result<Client<EndpointSet>, Error> {
        let Registration { client_id, client_secret, .. } = &self.registration;
        let mut client = Client::<EndpointNotSet>::new(ClientId::new(client_id.clone()));
        if let Some(secret) = client_secret {
            client = client.set_client_secret(ClientSecret::new(secret.as_str().to_owned()));
        }
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        if methods.is_some_and(|all| all.iter().all(|one| one != "client_secret_basic")) {
            client = client.set_auth_type(AuthType::RequestBody);
        }
        Ok(client.set_token_uri(TokenUrl::from_url(https(&discovery.token_endpoint)?)))
    }

    fn scopes(&self) -> Vec<Scope> {
        let more = self.registration.scopes.iter().filter(|scope| *scope != "openid").cloned();
        ["openid".to_owned()].into_iter().chain(more).map(Scope::new).collect()
    }

    fn tokens(&self, response: &Response, nonce: Option<&str>) -> Result<Tokens, Error> {
        let id_token = response.id_token.clone();
        let id_token = id_token.ok_or_else(|| Error::failed("the provider sent no ID token"))?;
        Ok(Tokens {
            expires_unix: claims::check(&self.registration, &id_token, nonce)?,
            id_token: id_token.into(),
            refresh_token: response.refresh_token().map(|token| token.secret().clone().into()),
        })
    }

    fn error<T: ErrorResponseType + Display + 'static>(
        &self,
        error: RequestTokenError<Error, StandardErrorResponse<T>>,
        grant: &[&str],
    ) -> Error {
        let secret = self.registration.client_secret.as_ref().map_or("", |secret| secret.as_str());
        Error::of(error, &[grant, &[secret]].concat())
    }
}

fn is_page_of(issuer: &Url, page: &Url) -> bool {
    let Some((issuer, page)) = issuer.host_str().zip(page.host_str()) else { return false };
    issuer == page
        || DEVICE_HOSTS.iter().any(|(one, pages)| *one == issuer && pages.contains(&page))
}

fn revoked_despite(error: Error) -> Result<bool, Error> {
    match &error {
        // Google's response for a token that has already expired or been revoked.
        Error::Refused { code, .. } if code == "invalid_token" => Ok(true),
        Error::Refused { code, .. } if TRANSIENT.contains(&code.as_str()) => {
            Err(Error::failed(error))
        }
        _ => Err(error),
    }
}

fn redirect(uri: &str) -> Result<RedirectUrl, Error> {
    RedirectUrl::new(uri.to_owned()).map_err(Error::failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_secret_is_sent_as_the_provider_asks_and_only_over_tls() {
        let issuer = || "https://sso.invalid".to_owned();
        let (client_id, client_secret) = ("kms".to_owned(), Some("a".to_owned().into()));
        let client = Registration { issuer: issuer(), client_id, client_secret, scopes: vec![] };
        let provider = Provider::new(client, "").unwrap();
        let is_basic = |method: Option<&str>, token_endpoint: String| {
            let client = provider.client(&Discovery {
                issuer: issuer(),
                authorization_endpoint: issuer(),
                token_endpoint,
                device_authorization_endpoint: None,
                revocation_endpoint: None,
                token_endpoint_auth_methods_supported: method.map(|one| vec![one.to_owned()]),
            });
            client.map(|client| matches!(client.auth_type(), AuthType::BasicAuth))
        };
        assert_eq!(is_basic(None, issuer()), Ok(true));
        assert_eq!(is_basic(Some("client_secret_post"), issuer()), Ok(false));
        assert!(is_basic(None, "http://sso.invalid".to_owned()).is_err());
    }

    #[test]
    fn device_page_must_belong_to_the_issuer() {
        let url = |text: &str| https(&format!("https://{text}")).unwrap();
        for (issuer, page, expected) in [
            ("sso.invalid/realms/a", "SSO.invalid/device", true),
            ("login.microsoftonline.com/a/v2.0", "microsoft.com/devicelogin", true),
            ("accounts.google.com", "www.google.com/device", true),
            ("accounts.google.com", "microsoft.com/devicelogin", false),
            ("sso.invalid", "www.google.com/device", false),
            ("sso.invalid", "a.sso.invalid", false),
            ("sso.invalid", "sso.invalid@other.invalid", false),
        ] {
            assert_eq!(is_page_of(&url(issuer), &url(page)), expected, "{issuer} {page}");
        }
    }

    #[test]
    fn only_a_lasting_error_refuses_a_revocation() {
        let after = |code| revoked_despite(Error::refused(code, ""));
        assert_eq!(after("invalid_token"), Ok(true));
        assert!(matches!(after("invalid_client"), Err(Error::Refused { .. })));
        assert!(matches!(after("temporarily_unavailable"), Err(Error::Failed(_))));
    }
}
