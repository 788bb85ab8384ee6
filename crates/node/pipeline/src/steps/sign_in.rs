//! Tells a client without a credential where people sign in (ADR 128).

use twinkeep_core::credential::LoginClient;
use twinkeep_proto::v1::{self, method, method::Method};

use super::Gate;
use crate::error::{CallError, Unauthenticated};

/// Converts a login client to its message.
#[must_use]
pub fn login_client(client: &LoginClient) -> v1::LoginClient {
    let LoginClient { client_id, scopes, public_secret } = client.clone();
    v1::LoginClient { client_id, scopes, public_secret }
}

impl Gate {
    /// Returns the issuers that a refusal names, with only the fields that a sign-in needs.
    pub(super) fn sign_in_issuers(&self, error: &CallError, method: Method) -> Vec<v1::JwtIssuer> {
        let is_asked = matches!(error, CallError::Unauthenticated(Unauthenticated::NoCertificate))
            && method == method::GET_CALLER_IDENTITY;
        let Some(Ok(Some(all))) = is_asked.then(|| self.caches.records.jwt_issuers()) else {
            return Vec::new();
        };
        let offered = all.issuers.iter().filter_map(|(name, (issuer, _))| {
            Some(v1::JwtIssuer {
                login_client: Some(login_client(issuer.login_client.as_ref()?)),
                name: name.to_string(),
                issuer: issuer.issuer.clone(),
                ..Default::default()
            })
        });
        offered.collect()
    }
}
