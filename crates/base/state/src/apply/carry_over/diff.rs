//! Finds the records that differ between two states.

use twinkeep_core::record::index::load_row;
use twinkeep_core::record::{Pages, Record};
use twinkeep_core::state::{Fault, Read};

/// How a record in another state differs from the point.
pub(super) enum Change<R> {
    Added(R),
    Removed(R),
    /// The record at the point, and the other one.
    Changed(R, R),
}

impl<R> Change<R> {
    /// Returns the record, preferably as it is at the point.
    pub(super) const fn record(&self) -> &R {
        let (Self::Added(record) | Self::Removed(record) | Self::Changed(record, _)) = self;
        record
    }
}

/// Returns the changes to the records whose rows start with `prefix`. Only those stay in memory.
pub(super) fn changes<R: Record + PartialEq>(
    point: &dyn Read,
    other: &dyn Read,
    prefix: &'static [u8],
) -> Result<Vec<Change<R>>, Fault> {
    let mut found = Vec::new();
    let mut pages = Pages::new(prefix);
    while let Some(page) = pages.read::<R>(other)? {
        for new in page {
            match load_row::<R>(point, &new.own_row())? {
                None => found.push(Change::Added(new)),
                Some(old) if old != new => found.push(Change::Changed(old, new)),
                Some(_) => {}
            }
        }
    }
    let mut pages = Pages::new(prefix);
    while let Some(page) = pages.read::<R>(point)? {
        for old in page {
            if other.get(R::TABLE, &old.own_row())?.is_none() {
                found.push(Change::Removed(old));
            }
        }
    }
    Ok(found)
}
