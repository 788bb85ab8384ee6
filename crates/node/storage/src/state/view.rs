//! Point-in-time reads of the state.

use twinkeep_core::state::{Fault, Read, Rows, Table};

use super::{Applied, Store, applied, read_fault};
use crate::engine;

/// Rows that [`View::get_each`] steps through for each key, before it looks the other keys up.
const STEPS_PER_KEY: usize = 2;

/// The state as it was when the view was taken.
pub struct View<'a> {
    store: &'a Store,
    snapshot: Box<dyn engine::Rows + 'a>,
}

impl<'a> View<'a> {
    pub(super) fn of(store: &'a Store) -> Self {
        Self { store, snapshot: store.db.snapshot() }
    }

    /// Returns the last entry that this view holds.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or the record is damaged.
    pub fn applied(&self) -> Result<Option<Applied>, Fault> {
        applied(&*self.snapshot)
    }
}

impl Read for View<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let found = self.snapshot.get(table.name(), key).map_err(read_fault)?;
        found.map(|framed| self.store.unframe(table, key, framed)).transpose()
    }

    /// A lookup gets slower as the table grows, and a step to the next row does not.
    fn get_each(&self, table: Table, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
            return Ok(Vec::new());
        };
        let end = [last.as_slice(), &[0]].concat();
        let rows = self.snapshot.scan(table.name(), first, Some(&end));
        let mut rows = rows.take(STEPS_PER_KEY * keys.len()).peekable();
        let value = |key: &Vec<u8>| {
            while let Some(row) = rows.next_if(|row| !matches!(row, Ok((at, _)) if **at > **key)) {
                let (at, framed) = row.map_err(read_fault)?;
                if *at == **key {
                    return self.store.unframe(table, key, framed.into_vec()).map(Some);
                }
            }
            self.get(table, key)
        };
        keys.iter().map(value).collect()
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        let start = from.max(prefix);
        let end = after_prefix(prefix);
        let rows = self.snapshot.scan(table.name(), start, end.as_deref());
        let mut found = Vec::new();
        for row in rows.take(limit) {
            let (key, framed) = row.map_err(read_fault)?;
            let value = self.store.unframe(table, &key, framed.into_vec())?;
            found.push((key.into_vec(), value));
        }
        Ok(found)
    }
}

/// Returns the smallest key greater than all keys that start with `prefix`; `None` if there is no
/// such key.
pub(super) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_prefix_is_the_next_key_that_lacks_it() {
        assert_eq!(after_prefix(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(after_prefix(&[1, 0xff, 0xff]), Some(vec![2]));
        assert_eq!(after_prefix(&[0xff]), None);
        assert_eq!(after_prefix(b""), None);
    }
}
