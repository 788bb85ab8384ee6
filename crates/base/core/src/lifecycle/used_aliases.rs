//! The aliases that have left a key. Applications may still encrypt with them (ADR 115).
//!
//! Rows of the cluster table:
//!
//! | key | value |
//! |---|---|
//! | `alias-used/`, instance id, alias | empty |
//! | `alias-used/`, instance id | the number of these rows: 8 bytes, big-endian |

use super::AliasName;
use crate::id::InstanceId;
use crate::record::index::{load_number, store_number};
use crate::state::{Fault, Read, Table, Write};

/// Most names of an instance. Once it has that many, every name counts as used.
const MAX: u64 = 10_000;

/// Tells whether an alias may have been deleted or moved in an instance.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn contains(state: &dyn Read, instance: InstanceId, name: &AliasName) -> Result<bool, Fault> {
    Ok(load_number(state, &prefix(instance))? >= MAX
        || state.get(Table::Cluster, &row(instance, name))?.is_some())
}

/// Records that an alias has left a key.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn insert(state: &mut dyn Write, instance: InstanceId, name: &AliasName) -> Result<(), Fault> {
    if !contains(&*state, instance, name)? {
        let count = load_number(&*state, &prefix(instance))?;
        store_number(state, &prefix(instance), count + 1);
        state.put(Table::Cluster, &row(instance, name), Vec::new());
    }
    Ok(())
}

/// Deletes the rows of a released instance.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn clear(state: &mut dyn Write, instance: InstanceId) -> Result<(), Fault> {
    for (row, _) in state.scan(Table::Cluster, &prefix(instance), &[], usize::MAX)? {
        state.delete(Table::Cluster, &row);
    }
    Ok(())
}

fn prefix(instance: InstanceId) -> Vec<u8> {
    [b"alias-used/".as_slice(), instance.as_bytes()].concat()
}

fn row(instance: InstanceId, name: &AliasName) -> Vec<u8> {
    [&prefix(instance), name.as_str().as_bytes()].concat()
}
