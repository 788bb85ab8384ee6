//! Reads every row once after the state is opened. Opening reads only a few rows, so other
//! corruption would otherwise appear only when a key is used.

use twinkeep_core::state::Table;

use super::{OpenError, StateDb, scoped};
use crate::record;

/// A row, by the number of its table and its key.
#[derive(Default)]
pub(super) struct Position {
    table: usize,
    key: Vec<u8>,
}

impl StateDb {
    /// Verifies all rows that [`Self::verify_next`] has not reached yet.
    ///
    /// # Errors
    /// [`OpenError::Damaged`] or [`OpenError::Rocks`] for the first corrupt row.
    pub fn verify(&self) -> Result<(), OpenError> {
        self.verify_next(usize::MAX).map(drop)
    }

    /// Verifies at most `rows` further rows, and tells whether any are left. The state may change
    /// between calls.
    ///
    /// # Errors
    /// As [`Self::verify`]. The next call fails again.
    pub fn verify_next(&self, rows: usize) -> Result<bool, OpenError> {
        let mut unverified = self.unverified.lock();
        if let Some(from) = &*unverified {
            *unverified = self.verify_from(from, rows)?;
        }
        Ok(unverified.is_some())
    }

    fn verify_from(&self, from: &Position, mut rows: usize) -> Result<Option<Position>, OpenError> {
        let store = self.current();
        for (number, &table) in Table::ALL.iter().enumerate().skip(from.table) {
            let first = if number == from.table { from.key.as_slice() } else { &[] };
            for row in store.db.scan(table.name(), first, None) {
                let (key, framed) = row?;
                if rows == 0 {
                    return Ok(Some(Position { table: number, key: key.to_vec() }));
                }
                rows -= 1;
                record::unframe(table.name(), &scoped(table as u8, &key), &framed)?;
            }
        }
        Ok(None)
    }
}
