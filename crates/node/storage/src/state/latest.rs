//! Reads of the newest state, without isolation.

use std::sync::Arc;

use twinkeep_core::state::{Fault, Read, Rows, Table};

use super::{Store, View};

/// The state as it is at each read: two reads may see different points in time.
///
/// Needs no engine snapshot. A caller that derives a result from several reads must recheck their
/// revisions before using it, or else use [`super::StateDb::view`].
pub struct Latest {
    store: Arc<Store>,
}

impl Latest {
    pub(super) fn of(store: Arc<Store>) -> Self {
        Self { store }
    }
}

impl Read for Latest {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.store.get(table, key)
    }

    fn get_each(&self, table: Table, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        View::of(&self.store).get_each(table, keys)
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        View::of(&self.store).scan(table, prefix, from, limit)
    }
}
