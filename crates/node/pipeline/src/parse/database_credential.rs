//! The value of a rotating secret: a JSON object with `username` and `password`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::RawValue;
use twinkeep_core::secret::AccountName;
use twinkeep_database::Login;
use twinkeep_files::input::decode_str;
use zeroize::Zeroizing;

/// Most bytes of a password.
pub const PASSWORD_BYTES_MAX: usize = 1024;
/// Most bytes by which a new account and a generated password lengthen a value.
pub const GROWTH_BYTES_MAX: usize = 1024;

const USERNAME: &str = "username";
const PASSWORD: &str = "password";
/// Fixed text, because the JSON parser's errors quote their input.
const SHAPE: &str = "the value must be a JSON object with the strings `username` and `password`";

/// A database account and its password.
pub struct Credential {
    /// The account.
    pub account: AccountName,
    /// The password.
    pub password: Zeroizing<String>,
}

impl Credential {
    /// Reads a secret's value.
    ///
    /// # Errors
    /// The problem, without any part of the value.
    pub fn parse(value: &[u8]) -> Result<Self, &'static str> {
        let members = members(value)?;
        let text = |name: &str| {
            let text = members.get(name).and_then(|raw| serde_json::from_str(raw.get()).ok());
            text.map(Zeroizing::<String>::new).ok_or(SHAPE)
        };
        let (account, password) = (text(USERNAME)?.parse()?, text(PASSWORD)?);
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
            return Err("a password has 1 to 1024 bytes");
        }
        Ok(Self { account, password })
    }

    /// Returns a value with this account and password, and the other members of `old`.
    ///
    /// # Errors
    /// If `old` is not a JSON object.
    pub fn merged_into(&self, old: &[u8]) -> Result<Zeroizing<Vec<u8>>, &'static str> {
        #[derive(Serialize)]
        struct Merged<'a> {
            username: &'a str,
            password: &'a str,
            #[serde(flatten)]
            others: BTreeMap<String, &'a RawValue>,
        }
        let mut others = members(old)?;
        others.retain(|name, _| name != USERNAME && name != PASSWORD);
        let merged = Merged { username: self.account.as_str(), password: &self.password, others };
        // A reallocation would leave a copy behind.
        let mut value = Zeroizing::new(Vec::with_capacity(old.len() + GROWTH_BYTES_MAX));
        serde_json::to_writer(&mut *value, &merged).map_err(|_| SHAPE)?;
        Ok(value)
    }

    /// Returns the account and password for a database session.
    pub fn login(&self) -> Login<'_> {
        Login { account: self.account.as_str(), password: &self.password }
    }
}

fn members(value: &[u8]) -> Result<BTreeMap<String, &RawValue>, &'static str> {
    let text = std::str::from_utf8(value).map_err(|_| "the value must be JSON in UTF-8")?;
    serde_json::from_str(decode_str(text)).map_err(|_| SHAPE)
}
