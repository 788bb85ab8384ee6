//! The keys of an instance by creation time, in 24 bytes each.
//!
//! A key's creation time never changes, so a changed group reads its ids, and only the records of
//! its new keys.

use std::collections::HashMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::state::Fault;

use super::{CHUNK_ROWS, CHUNKS_PER_SLICE, Listed as _, Sort, key_ids, merge};
use crate::error::CallError;
use crate::ports::ControlPlane;

type Entry = (UnixMs, KeyId);

pub(super) fn position((created_ms, id): &Entry) -> String {
    format!("{}{created_ms:015}:{id}", Sort::Created.tag())
}

fn parse(position: &str) -> Option<Entry> {
    let (created_ms, id) = position.strip_prefix(Sort::Created.tag())?.split_once(':')?;
    Some((created_ms.parse().ok()?, id.parse().ok()?))
}

#[derive(Default)]
pub(super) struct KeyDates {
    groups: Vec<Group>,
}

#[derive(Default)]
struct Group {
    /// The stamp before the entries were read.
    stamp: Option<u64>,
    sorted: Box<[Entry]>,
}

impl KeyDates {
    /// Reads the groups that have changed. If it is cancelled, the finished groups stay.
    pub(super) async fn update(
        &mut self,
        control: &dyn ControlPlane,
        instance: InstanceId,
        with_destroyed: bool,
        bytes: &AtomicUsize,
    ) -> Result<(), Fault> {
        let marks = KeyRecord::marks(instance);
        self.groups.resize_with(marks.len(), Group::default);
        for ((number, mark), group) in (0..=u8::MAX).zip(marks).zip(&mut self.groups) {
            let stamp = Some(control.changed_at(mark));
            if group.stamp != stamp {
                let sorted = group.read(control, instance, number, with_destroyed).await?;
                bytes.fetch_add(size_of_val(&*sorted), Relaxed);
                bytes.fetch_sub(size_of_val(&*group.sorted), Relaxed);
                *group = Group { stamp, sorted };
            }
        }
        Ok(())
    }

    pub(super) fn walk(
        &self,
        from: Bound<&str>,
        descends: bool,
        limit: usize,
    ) -> Result<Vec<String>, CallError> {
        let from = match from {
            Unbounded => None,
            Included(at) | Excluded(at) => {
                let is_included = matches!(from, Included(_));
                Some((parse(at).ok_or(CallError::InvalidPageToken)?, is_included))
            }
        };
        let ranges = self.groups.iter().map(|group| {
            let Some((at, is_included)) = from else { return group.sorted.iter() };
            let is_before = |entry: &Entry| *entry < at || *entry == at && is_included == descends;
            let (before, after) = group.sorted.split_at(group.sorted.partition_point(is_before));
            if descends { before.iter() } else { after.iter() }
        });
        Ok(merge(ranges, descends).take(limit).map(position).collect())
    }
}

impl Group {
    async fn read(
        &self,
        control: &dyn ControlPlane,
        instance: InstanceId,
        number: u8,
        with_destroyed: bool,
    ) -> Result<Box<[Entry]>, Fault> {
        let known: HashMap<_, _> = self.sorted.iter().map(|entry| (entry.1, *entry)).collect();
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            // A large group saves seeks, and a small one reads few ids of the next group.
            let limit = entries.len().clamp(CHUNK_ROWS, CHUNKS_PER_SLICE * CHUNK_ROWS);
            let ids = key_ids(&*control.view(), instance, number, after, with_destroyed, limit)?;
            entries.extend(ids.iter().filter_map(|id| known.get(id)));
            let new: Vec<_> = ids.iter().copied().filter(|id| !known.contains_key(id)).collect();
            let records = KeyRecord::load_each(&*control.view(), &new)?;
            entries.extend(records.iter().flatten().map(|key| (key.created_ms, key.id)));
            tokio::task::yield_now().await;
            if ids.len() < limit {
                entries.sort_unstable();
                return Ok(entries.into());
            }
            after = ids.last().copied();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(created_ms: UnixMs) -> Entry {
        (created_ms, KeyId::from_bytes([1; 16]))
    }

    #[test]
    fn walk_starts_at_or_beside_a_position_in_both_directions() {
        let group = |times: &[UnixMs]| Group {
            stamp: None,
            sorted: times.iter().copied().map(entry).collect(),
        };
        let dates = KeyDates { groups: [&[1, 3, 5][..], &[], &[2, 4]].map(group).into() };
        let times = |from: Bound<&str>, descends| -> Vec<_> {
            let found = dates.walk(from, descends, 3).unwrap();
            found.iter().map(|at| parse(at).unwrap().0).collect()
        };
        let at = position(&entry(3));
        assert_eq!(times(Unbounded, false), [1, 2, 3]);
        assert_eq!(times(Unbounded, true), [5, 4, 3]);
        assert_eq!(times(Included(&at), false), [3, 4, 5]);
        assert_eq!(times(Excluded(&at), false), [4, 5]);
        assert_eq!(times(Included(&at), true), [3, 2, 1]);
        assert_eq!(times(Excluded(&at), true), [2, 1]);
        let forged = dates.walk(Excluded("created:1"), false, 3);
        assert!(matches!(forged, Err(CallError::InvalidPageToken)));
    }
}
