//! Aliases. A key's record lists its aliases; the two indexes here find the key.

use crate::id::{InstanceId, KeyId};
use crate::name::alias::AliasName;
use crate::record::{Record, impl_record};
use crate::state::Table;

/// The keys that have an alias of one name, in all instances. Row: the alias, with its prefix.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AliasTargets {
    /// The alias.
    #[n(0)]
    pub name: AliasName,
    /// At most one key for each instance. With
    /// [`SHARED_NAME_LISTED_MAX`](crate::record::SHARED_NAME_LISTED_MAX) of them, there may be
    /// more.
    #[n(1)]
    pub keys: Vec<(InstanceId, KeyId)>,
}

impl_record!(AliasTargets in Cluster, name: AliasName => [name.as_str().as_bytes()]);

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
