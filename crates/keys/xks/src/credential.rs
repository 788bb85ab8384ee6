//! The secret part of a connection, and its stored form: the AccessKey secret, a line feed, the
//! client key in PEM.

use twinkeep_envelope::SecretBytes;
use zeroize::Zeroizing;

use crate::tls::InvalidSetting;

/// An AccessKey secret and, for mutual TLS, a private key.
pub struct Credential {
    pub(crate) secret: Zeroizing<String>,
    pub(crate) client_key_pem: Zeroizing<String>,
}

impl Credential {
    /// Checks the form of a secret. The key may be empty.
    ///
    /// # Errors
    /// When the secret is not as the specification demands.
    pub fn new(secret: &str, client_key_pem: &str) -> Result<Self, InvalidSetting> {
        let secret = secret.trim();
        if !(43..=64).contains(&secret.len())
            || !secret.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/+=".contains(&byte))
        {
            return Err(InvalidSetting {
                field: "secret_access_key",
                problem: "an AccessKey secret has 43 to 64 characters from A-Z, a-z, 0-9, `/`, \
                          `+` and `=`",
            });
        }
        Ok(Self {
            secret: secret.to_owned().into(),
            client_key_pem: client_key_pem.to_owned().into(),
        })
    }

    /// Returns the bytes to seal.
    #[must_use]
    pub fn to_stored(&self) -> SecretBytes {
        SecretBytes::from_vec(
            [self.secret.as_bytes(), b"\n", self.client_key_pem.as_bytes()].concat(),
        )
    }

    /// Reads what [`Self::to_stored`] returned.
    #[must_use]
    pub fn from_stored(stored: &SecretBytes) -> Option<Self> {
        let (secret, key) = std::str::from_utf8(stored.danger_expose()).ok()?.split_once('\n')?;
        Self::new(secret, key).ok()
    }
}
