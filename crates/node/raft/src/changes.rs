//! Tracks which rows of the replicated state have changed, to invalidate caches of decoded rows.
//!
//! Rows hash to a fixed number of slots. Each slot holds a stamp: twice the index of the last log
//! entry that changed one of its rows (or of a later entry), and an odd number while that change is
//! in progress. The stamp changes before the change is visible in the state, and again after it is
//! visible but before anyone is notified. So a reader that reads the stamp, then the row, and later
//! finds the stamp unchanged still holds the current row. The index in a stamp is never below that
//! of the entry which the row reflects.

use std::sync::atomic::{AtomicU64, Ordering};

use twinkeep_core::audit::Destination;
use twinkeep_core::instance::KeyCount;
use twinkeep_core::list::List;
use twinkeep_core::record::InstanceRecord;
use twinkeep_core::state::{RowMark, Table};

/// Number of slots, 8 MiB in total. Collisions must be rare: a row that is first read just after
/// another row changed its slot counts as equally new, and its callers then wait at other nodes
/// until those have applied the other row.
const SLOTS: usize = 1 << 20;

/// Maps each row to the log entry that last changed it.
pub struct Changes(Box<[AtomicU64]>);

impl Changes {
    /// Creates a tracker in which every row counts as changed by entry `applied_index`.
    pub(crate) fn as_of(applied_index: u64) -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(2 * applied_index)).collect())
    }

    /// Returns a stamp that changes whenever the row changes.
    #[must_use]
    pub fn at(&self, row: RowMark) -> u64 {
        self.0[row.place(SLOTS)].load(Ordering::Acquire)
    }

    /// Returns the index of the last entry that changed the row, or of a later entry. A node that
    /// has applied that index has this version of the row or a newer one.
    #[must_use]
    pub fn shown_at(&self, row: RowMark) -> u64 {
        self.at(row).div_ceil(2)
    }

    /// Records that new entries up to `index` are about to change `rows`. Must be called before the
    /// change can be visible in the state.
    pub(crate) fn begin(&self, rows: &[RowMark], index: u64) {
        self.set(rows, (2 * index).saturating_sub(1));
    }

    /// Records that the change is complete. Must be called once it is visible in the state.
    pub(crate) fn end(&self, rows: &[RowMark], index: u64) {
        self.set(rows, 2 * index);
    }

    fn set(&self, rows: &[RowMark], stamp: u64) {
        for row in rows {
            self.0[row.place(SLOTS)].store(stamp, Ordering::Release);
        }
    }

    /// Records that any row may be about to change: a snapshot that ends at `index` replaces the
    /// state.
    pub(crate) fn begin_all(&self, index: u64) {
        self.set_all((2 * index).saturating_sub(1));
    }

    /// Records that the state was replaced.
    pub(crate) fn end_all(&self, index: u64) {
        self.set_all(2 * index);
    }

    fn set_all(&self, stamp: u64) {
        for place in &self.0 {
            place.store(stamp, Ordering::Release);
        }
    }
}

/// Collects the rows that a transaction changes.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    pub(crate) rows: Vec<RowMark>,
    /// Whether a node record changes.
    pub(crate) roster: bool,
    /// Whether the cluster table changes, other than key counts.
    pub(crate) cluster: bool,
    /// Whether key versions change.
    pub(crate) versions: bool,
}

impl Touched {
    pub(crate) fn touch(&mut self, table: Table, key: &[u8]) {
        self.rows.push(RowMark::of(table, key));
        // Caches of all records of a kind follow these marks, which also change with a new row.
        if table == Table::Instances {
            self.rows.extend(key.first().copied().map(InstanceRecord::group_mark));
        } else if table == Table::Cluster && key.starts_with(Destination::PREFIX) {
            self.rows.push(Destination::group_mark());
        }
        self.roster |= table == Table::Nodes;
        self.cluster |= table == Table::Cluster && !key.starts_with(KeyCount::PREFIX);
        self.versions |= table == Table::KeyVersions;
    }

    /// Adds the list that a write changes, if any. `value` is `None` for a deletion.
    pub(crate) fn touch_list(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let list = List::changed_by(table, key, value);
        self.rows.extend(list.map(List::mark));
        if let (Some(List::Keys(instance)), Some(group)) = (list, key.first()) {
            self.rows.push(List::key_group_mark(instance, *group));
        }
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::InstanceId;
    use twinkeep_core::record::{ClusterRecord, Record as _};

    use super::*;

    #[test]
    fn key_count_invalidates_only_its_own_row() {
        let mut touched = Touched::default();
        let row = KeyCount::row(&InstanceId::CLUSTER);
        touched.touch(KeyCount::TABLE, &row);
        assert_eq!(touched.rows, [RowMark::of(KeyCount::TABLE, &row)]);
        assert!(!touched.cluster);
        touched.touch(ClusterRecord::TABLE, &ClusterRecord::row(&()));
        assert!(touched.cluster);
    }

    #[test]
    fn instances_and_audit_destinations_also_change_the_mark_of_their_group() {
        let mut touched = Touched::default();
        touched.touch(Table::Instances, &[7; 16]);
        touched.touch(Table::Cluster, &[Destination::PREFIX, [1; 16].as_slice()].concat());
        assert!(touched.rows.contains(&InstanceRecord::group_mark(7)));
        assert!(touched.rows.contains(&Destination::group_mark()));
        assert_eq!(touched.rows.len(), 4);
    }

    #[test]
    fn stamp_of_a_changed_row_changes_and_nearly_all_others_stay() {
        let changes = Changes::as_of(7);
        let rows: Vec<_> =
            (0..1000_u32).map(|n| RowMark::of(Table::Keys, &n.to_be_bytes())).collect();
        let before: Vec<_> = rows.iter().map(|row| changes.at(*row)).collect();
        changes.begin(&rows[..1], 8);
        let meanwhile = changes.at(rows[0]);
        assert_eq!(changes.shown_at(rows[0]), 8, "the change may show already");
        changes.end(&rows[..1], 8);
        assert_ne!(changes.at(rows[0]), meanwhile, "a concurrent reader must read the row again");
        let moved = rows.iter().zip(before).filter(|(row, before)| changes.at(**row) != *before);
        let moved: Vec<_> = moved.map(|(row, _)| *row).collect();
        assert!(moved.contains(&rows[0]));
        assert!(moved.len() <= 2, "{} of 1000 rows share a place", moved.len());
        assert_eq!((changes.shown_at(rows[0]), changes.shown_at(rows[1])), (8, 7));
    }

    #[test]
    fn same_key_in_another_table_is_another_row() {
        let changes = Changes::as_of(0);
        let (key, version) =
            (RowMark::of(Table::Keys, b"k"), RowMark::of(Table::KeyVersions, b"k"));
        changes.end(&[key], 1);
        assert_eq!((changes.shown_at(key), changes.shown_at(version)), (1, 0));
    }

    #[test]
    fn new_state_changes_every_stamp_before_and_after() {
        let changes = Changes::as_of(1);
        let row = RowMark::of(Table::Keys, b"k");
        let at = changes.at(row);
        changes.begin_all(5);
        let meanwhile = changes.at(row);
        changes.end_all(5);
        assert!(at != meanwhile && meanwhile != changes.at(row));
        assert!(changes.0.iter().all(|place| place.load(Ordering::Relaxed).div_ceil(2) == 5));
    }
}
