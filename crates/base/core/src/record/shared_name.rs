//! Bounds the rows that list the instances which have an alias or a secret of one name.
//!
//! A write leaves at most [`SHARED_NAME_LISTED_MAX`] entries in such a
//! row. Each further entry has its own row of the cluster table: `shared/`, the list's row key,
//! 0x00, instance id. These exist only while the list is full, so a shorter list is complete.

use super::rules;
use super::{decode, to_bytes};
use crate::id::InstanceId;
use crate::state::{Fault, Read, Table, Write};

/// A list of this many entries or more may be incomplete.
pub const SHARED_NAME_LISTED_MAX: usize = 8;

/// Sets or removes an instance's entry. The caller then stores `listed` in `row`.
pub fn set_entry<T: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()>>(
    state: &mut dyn Write,
    (row, listed): (&[u8], &mut Vec<T>),
    (instance, entry): (InstanceId, Option<T>),
    instance_of: impl Fn(&T) -> InstanceId,
) -> Result<(), Fault> {
    let was_full = listed.len() >= SHARED_NAME_LISTED_MAX;
    listed.retain(|other| instance_of(other) != instance);
    listed.extend(entry);
    if !was_full || !rules(&*state)?.has_indexes() {
        return Ok(());
    }
    let prefix = overflow_prefix(row);
    let row_of = |instance: InstanceId| [prefix.as_slice(), instance.as_bytes()].concat();
    state.delete(Table::Cluster, &row_of(instance));
    if listed.len() >= SHARED_NAME_LISTED_MAX {
        for entry in listed.drain(SHARED_NAME_LISTED_MAX..) {
            state.put(Table::Cluster, &row_of(instance_of(&entry)), to_bytes(&entry));
        }
        return Ok(());
    }
    let room = SHARED_NAME_LISTED_MAX - listed.len();
    for (key, value) in state.scan(Table::Cluster, &prefix, &[], room)? {
        listed.push(decode(Table::Cluster, &value)?);
        state.delete(Table::Cluster, &key);
    }
    Ok(())
}

/// Reads the entries that the list in `row` has no room for.
pub(crate) fn overflow<T: for<'b> minicbor::Decode<'b, ()>>(
    state: &(impl Read + ?Sized),
    row: &[u8],
) -> Result<Vec<T>, Fault> {
    let rows = state.scan(Table::Cluster, &overflow_prefix(row), &[], usize::MAX)?;
    rows.iter().map(|(_, value)| decode(Table::Cluster, value)).collect()
}

fn overflow_prefix(row: &[u8]) -> Vec<u8> {
    [b"shared/".as_slice(), row, b"\0".as_slice()].concat()
}
