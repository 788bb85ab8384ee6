//! Lists whose changes a node tracks as a whole, so that it can keep counts and positions in them.
//! Nothing here is stored.

use crate::id::InstanceId;
use crate::secret::Secret;
use crate::state::{RowMark, Table};

/// A list of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List {
    /// All instances.
    Instances,
    /// The keys of an instance. Their records include their aliases.
    Keys(InstanceId),
    /// The secrets of an instance.
    Secrets(InstanceId),
}

/// The one field of a [`KeyRecord`](crate::record::KeyRecord) that selects its list.
#[derive(minicbor::Decode)]
struct KeyOwner {
    #[n(1)]
    instance: InstanceId,
}

impl List {
    /// Returns the list that a write changes. `value` is `None` for a deletion; the record of a key
    /// is never deleted.
    #[must_use]
    pub fn changed_by(table: Table, key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        match table {
            Table::Instances => Some(Self::Instances),
            Table::Keys => Some(Self::Keys(minicbor::decode::<KeyOwner>(value?).ok()?.instance)),
            Table::Cluster => Secret::instance_of_row(key).map(Self::Secrets),
            _ => None,
        }
    }

    /// Returns the mark that tracks the list's changes: that of a row which does not exist.
    #[must_use]
    pub fn mark(self) -> RowMark {
        let (table, instance) = match self {
            Self::Instances => (Table::Instances, InstanceId::CLUSTER),
            Self::Keys(instance) => (Table::Keys, instance),
            Self::Secrets(instance) => (Table::Cluster, instance),
        };
        RowMark::of(table, &[b"list/".as_slice(), instance.as_bytes()].concat())
    }

    /// Returns the mark that tracks those keys of an instance whose id starts with one byte.
    #[must_use]
    pub fn key_group_mark(instance: InstanceId, group: u8) -> RowMark {
        RowMark::of(Table::Keys, &[b"list/".as_slice(), instance.as_bytes(), &[group]].concat())
    }
}
