//! Alias names.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// `alias/` and a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AliasName(Arc<str>);

/// Why a text is not an alias.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an alias is `alias/` and 1 to 255 letters, digits, `-`, `_`, `.` and `/`")]
pub struct InvalidAlias;

impl AliasName {
    /// The start of every alias.
    pub const PREFIX: &str = "alias/";

    /// Returns the text, with the prefix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AliasName {
    type Err = InvalidAlias;

    fn from_str(text: &str) -> Result<Self, InvalidAlias> {
        let name = text.strip_prefix(Self::PREFIX).ok_or(InvalidAlias)?;
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        let valid = (1..=255).contains(&name.len()) && name.bytes().all(allowed);
        valid.then(|| Self(text.into())).ok_or(InvalidAlias)
    }
}

impl fmt::Display for AliasName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<C> minicbor::Encode<C> for AliasName {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.str(&self.0)?.ok()
    }
}

impl<'b, C> minicbor::Decode<'b, C> for AliasName {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        d.str()?.parse().map_err(minicbor::decode::Error::message)
    }
}
