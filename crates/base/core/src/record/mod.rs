//! Records of the replicated state, and the values stored inside them.
//!
//! A record is CBOR (RFC 8949) with numbered fields. Its row key starts with its id, big-endian, so
//! byte order is id order. Fields may be added under new numbers, gated by the cluster version;
//! numbers are never reused. Secrets are stored only as ciphertext, as in [`SealedRecord`].

mod binding;
mod cluster;
pub(crate) mod hsm;
pub mod index;
mod instance;
mod instance_index;
mod key;
mod leadership;
pub mod lifecycle;
mod macros;
pub mod mount;
mod node;
pub(crate) mod placement;
pub(crate) mod policy;
pub(crate) mod proxy;
mod recovery;
mod replication;
mod reservation;
mod restore;
pub(crate) mod retirement;
mod seal;
mod sealed;
pub(crate) mod secret_settings;
pub(crate) mod settings;
pub mod shared_name;
pub mod stamp;
mod token;
mod usage;
pub(crate) mod vault_acl;

pub use binding::{Attachments, Binding, CallerPolicy, Defaults};
pub use cluster::{ClusterRecord, CommandKey, Operator, Roots, rules};
pub use instance::{InstanceEvent, InstanceKind, InstanceRecord, InstanceStatus};
pub use instance_index::Holding;
pub use key::{BackendKind, KeyRecord, KeyVersionRecord, Origin};
pub use leadership::{Leadership, LeadershipRecord};
pub(crate) use macros::impl_record;
pub use node::{Admission, NodeRecord};
pub use recovery::{LastEntry, RecoveryOrder, RecoveryRecord, Survivor};
pub use replication::{Mode, ReplicationRecord};
pub use reservation::Reservation;
pub use restore::{BranchEnd, RestoreHistory, RestoreRecord};
pub use seal::{SealId, SealKind, SealRecord};
pub use sealed::{RecordKind, SealedBlob, SealedRecord};
pub use shared_name::SHARED_NAME_LISTED_MAX;
pub use token::{Digest, Token};
pub use usage::UsageCounter;

use crate::state::{Fault, Read, Table, Write};
pub use crate::version::ClusterVersion;

/// A row of a table, with its key and encoding. Most records implement it with `impl_record!`.
pub trait Record: Sized + minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()> {
    /// The table that holds the record.
    const TABLE: Table;
    /// The id from which the row's key is built.
    type Id: ?Sized;

    /// Returns the row's key for an id.
    fn row(id: &Self::Id) -> Vec<u8>;

    /// Returns the row's key of this record.
    fn own_row(&self) -> Vec<u8>;

    /// Reads the record of an id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the row is no record of this kind.
    fn load(state: &(impl Read + ?Sized), id: &Self::Id) -> Result<Option<Self>, Fault> {
        let row = state.get(Self::TABLE, &Self::row(id))?;
        row.map(|bytes| decode(Self::TABLE, &bytes)).transpose()
    }

    /// Reads the record of each id, which is fastest if the ids ascend.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is no record of this kind.
    fn load_each(state: &(impl Read + ?Sized), ids: &[Self::Id]) -> Result<Vec<Option<Self>>, Fault>
    where
        Self::Id: Sized,
    {
        let rows: Vec<_> = ids.iter().map(Self::row).collect();
        let values = state.get_each(Self::TABLE, &rows)?.into_iter();
        values.map(|value| value.map(|bytes| decode(Self::TABLE, &bytes)).transpose()).collect()
    }

    /// Writes the record into the running transaction.
    fn store(&self, state: &mut (impl Write + ?Sized)) {
        state.put(Self::TABLE, &self.own_row(), to_bytes(self));
    }

    /// Reads up to `limit` records whose rows start with `prefix`, from the row `from` on.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is no record of this kind.
    fn list(
        state: &(impl Read + ?Sized),
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let rows = state.scan(Self::TABLE, prefix, from, limit)?;
        rows.iter().map(|(_, value)| decode(Self::TABLE, value)).collect()
    }

    /// Reads all records of the kind: for kinds that a cluster has few of.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is no record of this kind.
    fn all(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, &[], &[], usize::MAX)
    }
}

/// Records that a [`Pages`] reads at a time.
const PAGE_ROWS: usize = 1024;

/// Reads all records with a prefix in pages, so that the state can be written between pages.
pub struct Pages {
    prefix: &'static [u8],
    from: Vec<u8>,
}

impl Pages {
    /// Starts at the first row with the prefix.
    pub const fn new(prefix: &'static [u8]) -> Self {
        Self { prefix, from: Vec::new() }
    }

    /// Returns the next page, or `None` at the end.
    pub fn read<R: Record>(
        &mut self,
        state: &(impl Read + ?Sized),
    ) -> Result<Option<Vec<R>>, Fault> {
        let page = R::list(state, self.prefix, &self.from, PAGE_ROWS)?;
        let Some(last) = page.last() else { return Ok(None) };
        self.from = [last.own_row(), vec![0]].concat();
        Ok(Some(page))
    }
}

/// Encodes a value of ours; writing into memory cannot fail.
pub fn to_bytes<T: minicbor::Encode<()>>(value: &T) -> Vec<u8> {
    minicbor::to_vec(value).expect("a Vec takes every byte that is written to it")
}

/// Decodes the value of a row.
pub(crate) fn decode<T: for<'b> minicbor::Decode<'b, ()>>(
    table: Table,
    bytes: &[u8],
) -> Result<T, Fault> {
    minicbor::decode(bytes).map_err(|e| {
        Fault::caused(format!("a row of table `{}` cannot be decoded", table.name()), e)
    })
}
