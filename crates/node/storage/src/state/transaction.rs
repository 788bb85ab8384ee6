//! The writes of one or a few log entries, which become visible atomically.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use twinkeep_core::state::{Fault, Read, Rows, Table, Write};

use super::view::after_prefix;
use super::{Store, put, read_fault};
use crate::engine::Change;

/// Maximum number of rows per table in a transaction's read cache.
const READ_ROWS_MAX: usize = 16;

/// Rows of one table; `None` is an absent row.
type RowMap = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Writes on top of the state, kept in memory until [`super::StateDb::commit`].
pub struct Transaction {
    store: Arc<Store>,
    /// The store's commit count when this transaction started.
    base: u64,
    changes: BTreeMap<Table, RowMap>,
    /// The read cache. Every entry reads the same few rows: the cluster, its signer and the clock.
    /// Cached rows cannot be stale, because the commit fails if the store has changed.
    read: RefCell<BTreeMap<Table, RowMap>>,
}

impl Transaction {
    pub(super) fn on(store: Arc<Store>) -> Self {
        let base = store.commits.load(Ordering::Acquire);
        Self { store, base, changes: BTreeMap::new(), read: RefCell::default() }
    }

    /// Returns a row as it was before this transaction.
    fn stored(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let mut read = self.read.borrow_mut();
        let rows = read.entry(table).or_default();
        if let Some(row) = rows.get(key) {
            return Ok(row.clone());
        }
        let row = self.store.get(table, key)?;
        if rows.len() < READ_ROWS_MAX {
            rows.insert(key.to_vec(), row.clone());
        }
        Ok(row)
    }

    /// Converts the writes into changes to `store`, which must be the store that the transaction
    /// started on.
    pub(super) fn into_changes(self, store: &Arc<Store>) -> Result<Vec<Change>, Fault> {
        if !Arc::ptr_eq(&self.store, store) || !store.claim_commit(self.base) {
            return Err(Fault::new("the state changed under a transaction"));
        }
        let rows = self.changes.into_iter().flat_map(|(table, rows)| {
            rows.into_iter().map(move |(key, value)| match value {
                Some(value) => put(table, key, &value),
                None => Change::Delete { family: table.name(), key },
            })
        });
        Ok(rows.collect())
    }
}

impl Read for Transaction {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        match self.changes.get(&table).and_then(|rows| rows.get(key)) {
            Some(written) => Ok(written.clone()),
            None => self.stored(table, key),
        }
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        let start = from.max(prefix);
        let end = after_prefix(prefix);
        let mut stored = self.store.db.scan(table.name(), start, end.as_deref()).peekable();
        let nothing = RowMap::new();
        let changes = self.changes.get(&table).unwrap_or(&nothing);
        let mut written = changes
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .peekable();

        let mut found = Vec::new();
        while found.len() < limit {
            let stored_key = match stored.peek() {
                Some(Ok((key, _))) => Some(&**key),
                Some(Err(error)) => return Err(read_fault(error.clone())),
                None => None,
            };
            let written_key = written.peek().map(|(key, _)| key.as_slice());
            match (stored_key, written_key) {
                (None, None) => break,
                (Some(old), new) if new.is_none_or(|new| old < new) => {
                    let (key, framed) = stored.next().expect("just peeked").map_err(read_fault)?;
                    let value = self.store.unframe(table, &key, framed.into_vec())?;
                    found.push((key.into_vec(), value));
                }
                (old, _) => {
                    // The transaction's write shadows the stored row with the same key.
                    if old == written_key {
                        stored.next();
                    }
                    let (key, value) = written.next().expect("just peeked");
                    found.extend(value.clone().map(|value| (key.clone(), value)));
                }
            }
        }
        Ok(found)
    }
}

impl Write for Transaction {
    fn put(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.changes.entry(table).or_default().insert(key.to_vec(), Some(value));
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.changes.entry(table).or_default().insert(key.to_vec(), None);
    }
}
