//! Secondary indexes and counts, so that a command reads only the records that it concerns.
//!
//! While old log entries are replayed, the same queries read all records of the kind and give the
//! same results. Rows of the cluster table:
//!
//! | row key | value |
//! |---|---|
//! | `index/`, kind, term, the record's row key | the record's row key |
//! | `count/`, kind | u64, big-endian; absent for zero |

use std::collections::BTreeSet;

use super::{Record, decode, rules};
use crate::state::{Fault, Read, Rows, Table, Write};

/// A record that can be found by terms. Write it only with [`Self::save`] and [`Self::remove`].
pub trait Indexed: Record {
    /// The start of the kind's row keys.
    const ROWS: &'static [u8];
    /// Names the kind in the index.
    const INDEX: &'static [u8] = Self::ROWS;

    /// Returns the terms that find the record. No term may be the start of a different one.
    fn terms(&self) -> Vec<Vec<u8>>;

    /// Tells whether [`Self::counted`] includes the record.
    fn is_counted(&self) -> bool {
        false
    }

    /// Writes the record, and updates the index.
    fn save(&self, state: &mut dyn Write) -> Result<(), Fault> {
        reindex(state, &self.own_row(), Some(self))?;
        self.store(state);
        Ok(())
    }

    /// Deletes the record of an id, if there is one, and updates the index.
    fn remove(state: &mut dyn Write, id: &Self::Id) -> Result<(), Fault> {
        let row = Self::row(id);
        reindex(state, &row, None::<&Self>)?;
        state.delete(Self::TABLE, &row);
        Ok(())
    }

    /// Returns the first `limit` terms that begin with `start`, each with its record's row key.
    fn matches(state: &(impl Read + ?Sized), start: &[u8], limit: usize) -> Result<Rows, Fault> {
        if !rules(state)?.has_indexes() {
            let mut found = BTreeSet::new();
            for record in Self::list(state, Self::ROWS, &[], usize::MAX)? {
                let terms = record.terms().into_iter().filter(|term| term.starts_with(start));
                found.extend(terms.map(|term| (term, record.own_row())));
            }
            return Ok(found.into_iter().take(limit).collect());
        }
        let kind = index_row::<Self>(&[], &[]);
        let mut found = Vec::new();
        for (key, row) in state.scan(Table::Cluster, &index_row::<Self>(start, &[]), &[], limit)? {
            let term = key.strip_prefix(&kind[..]).and_then(|rest| rest.strip_suffix(&row[..]));
            let term = term.ok_or_else(|| Fault::new("an index row does not match its value"))?;
            found.push((term.to_vec(), row));
        }
        Ok(found)
    }

    /// Reads the records of [`Self::matches`], ordered by term and then by id.
    fn lookup(
        state: &(impl Read + ?Sized),
        start: &[u8],
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let mut found = Vec::new();
        for (_, row) in Self::matches(state, start, limit)? {
            // Outside `apply`, the record may have been deleted since the index was read.
            found.extend(load_row::<Self>(state, &row)?);
        }
        Ok(found)
    }

    /// Returns the number of records that are [counted](Self::is_counted).
    fn counted(state: &dyn Read) -> Result<u64, Fault> {
        if rules(state)?.has_indexes() {
            return load_number(state, &count_row::<Self>());
        }
        let all = Self::list(state, Self::ROWS, &[], usize::MAX)?;
        Ok(all.iter().filter(|record| record.is_counted()).count() as u64)
    }

    /// Indexes and counts the existing records, in a migration.
    fn build_index(state: &mut dyn Write) -> Result<(), Fault> {
        let mut count = 0;
        for record in Self::list(&*state, Self::ROWS, &[], usize::MAX)? {
            count += u64::from(record.is_counted());
            for key in index_rows(Some(&record)) {
                state.put(Table::Cluster, &key, record.own_row());
            }
        }
        store_number(state, &count_row::<Self>(), count);
        Ok(())
    }
}

/// Returns the term for a name. Names contain no zero byte, so their terms sort as they do.
pub(crate) fn name_term(name: impl std::fmt::Display) -> Vec<u8> {
    format!("{name}\0").into_bytes()
}

/// Reads a number from the cluster table; an absent row is zero.
pub fn load_number(state: &dyn Read, row: &[u8]) -> Result<u64, Fault> {
    let Some(value) = state.get(Table::Cluster, row)? else { return Ok(0) };
    let bytes = <[u8; 8]>::try_from(value).map_err(|_| Fault::new("a stored number is no u64"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Writes a number for [`load_number`].
pub fn store_number(state: &mut dyn Write, row: &[u8], number: u64) {
    match number {
        0 => state.delete(Table::Cluster, row),
        _ => state.put(Table::Cluster, row, number.to_be_bytes().to_vec()),
    }
}

/// Updates the index and the count before a row is replaced by `new`.
fn reindex<R: Indexed>(state: &mut dyn Write, row: &[u8], new: Option<&R>) -> Result<(), Fault> {
    if !rules(&*state)?.has_indexes() {
        return Ok(());
    }
    let old = load_row::<R>(&*state, row)?;
    let (before, after) = (index_rows(old.as_ref()), index_rows(new));
    before.difference(&after).for_each(|key| state.delete(Table::Cluster, key));
    after.difference(&before).for_each(|key| state.put(Table::Cluster, key, row.to_vec()));
    let counts = |record: Option<&R>| i64::from(record.is_some_and(R::is_counted));
    let change = counts(new) - counts(old.as_ref());
    if change != 0 {
        let count = load_number(&*state, &count_row::<R>())?.saturating_add_signed(change);
        store_number(state, &count_row::<R>(), count);
    }
    Ok(())
}

/// Reads a record by its row key.
pub fn load_row<R: Record>(state: &(impl Read + ?Sized), row: &[u8]) -> Result<Option<R>, Fault> {
    state.get(R::TABLE, row)?.map(|bytes| decode(R::TABLE, &bytes)).transpose()
}

fn index_rows<R: Indexed>(record: Option<&R>) -> BTreeSet<Vec<u8>> {
    let Some(record) = record else { return BTreeSet::new() };
    record.terms().iter().map(|term| index_row::<R>(term, &record.own_row())).collect()
}

fn index_row<R: Indexed>(term: &[u8], row: &[u8]) -> Vec<u8> {
    [b"index/".as_slice(), R::INDEX, term, row].concat()
}

fn count_row<R: Indexed>() -> Vec<u8> {
    [b"count/".as_slice(), R::INDEX].concat()
}
