//! The response to a grant, without the fields that no node needs.

use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use oauth2::basic::BasicTokenType;
use oauth2::{AccessToken, RefreshToken, Scope, TokenResponse};
use serde::{Deserialize, Serialize};

/// Ignores the access token's fields, which some providers omit or send with another type.
#[derive(Deserialize, Serialize)]
pub(crate) struct Response {
    pub(crate) id_token: Option<String>,
    refresh_token: Option<RefreshToken>,
}

impl TokenResponse for Response {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        static EMPTY: LazyLock<AccessToken> = LazyLock::new(|| AccessToken::new(String::new()));
        &EMPTY
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        self.refresh_token.as_ref().filter(|token| !token.secret().is_empty())
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_the_access_token_are_ignored() {
        for more in ["", r#", "expires_in": "3599", "scope": ["a"], "refresh_token": """#] {
            let text = format!(r#"{{"id_token": "id"{more}}}"#);
            let response: Response = serde_json::from_str(&text).unwrap();
            assert_eq!(response.id_token.as_deref(), Some("id"));
            assert!(response.refresh_token().is_none());
        }
    }
}
