//! Finds the keys of one instance without reading those of others.
//!
//! Sealed material is stored by instance and key, so it already indexes every key that has
//! material, in data of any age. A key without material has a row `empty/`, instance id, key id
//! instead. The row of a destroyed key starts with `destroyed/`.

use std::collections::BTreeSet;

use crate::id::{InstanceId, KeyId};
use crate::key::KeyState;
use crate::record::{KeyRecord, Record as _, RecordKind, SealedRecord};
use crate::state::{Fault, Read, Table, Write};

const EMPTY: &[u8] = b"empty/";
/// Rows that an upgrade reads at a time.
const PAGE_ROWS: usize = 1024;

fn destroyed_prefix(instance: InstanceId) -> Vec<u8> {
    [b"destroyed/".as_slice(), instance.as_bytes()].concat()
}

fn empty_prefix(instance: InstanceId) -> Vec<u8> {
    [EMPTY, instance.as_bytes()].concat()
}

/// Returns the row of [`Table::Cluster`] that lists a key while it has no material.
pub fn empty_row(key: &KeyRecord) -> Vec<u8> {
    [empty_prefix(key.instance).as_slice(), key.id.as_bytes()].concat()
}

/// Moves a destroyed key out of the rows that [`live_keys_of`] reads.
pub fn separate_destroyed(state: &mut dyn Write, key: &KeyRecord) {
    state.delete(Table::Cluster, &empty_row(key));
    let row = [destroyed_prefix(key.instance).as_slice(), key.id.as_bytes()].concat();
    state.put(Table::Cluster, &row, Vec::new());
}

/// Moves the keys that were destroyed before cluster version 23, and tells whether there were any.
pub fn separate_all_destroyed(state: &mut dyn Write) -> Result<bool, Fault> {
    let mut from = Vec::new();
    let mut has_moved = false;
    loop {
        let rows = state.scan(Table::Cluster, EMPTY, &from, PAGE_ROWS)?;
        let Some((last, _)) = rows.last() else { return Ok(has_moved) };
        from = [last.as_slice(), &[0]].concat();
        for id in rows.iter().filter_map(|(row, _)| row.last_chunk()) {
            let key = KeyRecord::load(state, &KeyId::from_bytes(*id))?;
            if let Some(key) = key.filter(|key| key.state == KeyState::Destroyed) {
                separate_destroyed(state, &key);
                has_moved = true;
            }
        }
    }
}

/// Returns up to `limit` key ids of an instance in order, starting after `after`.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn keys_of(
    state: &(impl Read + ?Sized),
    instance: InstanceId,
    after: Option<KeyId>,
    limit: usize,
) -> Result<Vec<KeyId>, Fault> {
    let live = live_keys_of(state, instance, after, limit)?;
    let mut keys = scan(state, Table::Cluster, &destroyed_prefix(instance), after, limit)?;
    keys.extend(live);
    Ok(keys.into_iter().take(limit).collect())
}

/// As [`keys_of`], but without the destroyed keys.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn live_keys_of(
    state: &(impl Read + ?Sized),
    instance: InstanceId,
    after: Option<KeyId>,
    limit: usize,
) -> Result<Vec<KeyId>, Fault> {
    let kind = SealedRecord::kind_prefix(RecordKind::KeyMaterial);
    let material_prefix = [kind.as_slice(), instance.as_bytes()].concat();
    let mut keys = scan(state, Table::Sealed, &material_prefix, after, limit)?;
    keys.append(&mut scan(state, Table::Cluster, &empty_prefix(instance), after, limit)?);
    Ok(keys.into_iter().take(limit).collect())
}

/// Returns at least `limit` of the key ids that follow `prefix` in a table's rows, or all of them.
fn scan(
    state: &(impl Read + ?Sized),
    table: Table,
    prefix: &[u8],
    mut after: Option<KeyId>,
    limit: usize,
) -> Result<BTreeSet<KeyId>, Fault> {
    /// Sorts after every version number, so one seek skips all versions of a key.
    const PAST_VERSIONS: [u8; 5] = [0xff; 5];
    let mut keys = BTreeSet::new();
    while keys.len() < limit {
        let from = after.map(|key| [prefix, key.as_bytes(), &PAST_VERSIONS].concat());
        let rows = state.scan(table, prefix, &from.unwrap_or_default(), limit - keys.len())?;
        if rows.is_empty() {
            break;
        }
        for (row, _) in rows {
            let id = row.get(prefix.len()..).and_then(<[u8]>::first_chunk);
            keys.insert(KeyId::from_bytes(
                *id.ok_or_else(|| Fault::new("a row lacks its key id"))?,
            ));
        }
        after = keys.last().copied();
    }
    Ok(keys)
}
