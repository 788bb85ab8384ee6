//! Aliases. A key's record lists its aliases; the two indexes here find the key.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::clock::UnixMs;
use crate::id::{InstanceId, KeyId};
use crate::record::Record;
use crate::state::Table;

/// `alias/` and a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AliasName(Arc<str>);

/// Why a text is not an alias.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an alias is `alias/` and 1 to 255 letters, digits, `-`, `_` and `/`")]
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
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte);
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

/// When an alias was created and last moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AliasTimes {
    /// When it was created.
    #[n(0)]
    pub created_ms: UnixMs,
    /// When its target was last set.
    #[n(1)]
    pub updated_ms: UnixMs,
}

/// The keys that have an alias of one name, in all instances. Row: the alias, with its prefix.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AliasTargets {
    /// The alias.
    #[n(0)]
    pub name: AliasName,
    /// At most one key for each instance.
    #[n(1)]
    pub keys: Vec<(InstanceId, KeyId)>,
}

impl Record for AliasTargets {
    const TABLE: Table = Table::Cluster;
    type Id = AliasName;

    fn row(name: &AliasName) -> Vec<u8> {
        name.as_str().as_bytes().to_vec()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&self.name)
    }
}

/// An alias of one instance. Row: `aliases/`, instance id, alias.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct InstanceAlias {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The alias.
    #[n(1)]
    pub name: AliasName,
    /// Its key.
    #[n(2)]
    pub key: KeyId,
}

impl InstanceAlias {
    /// Returns the start of all rows of an instance.
    #[must_use]
    pub fn prefix(instance: InstanceId) -> Vec<u8> {
        [b"aliases/".as_slice(), instance.as_bytes()].concat()
    }
}

impl Record for InstanceAlias {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, AliasName);

    fn row((instance, name): &Self::Id) -> Vec<u8> {
        [Self::prefix(*instance).as_slice(), name.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.name.clone()))
    }
}
