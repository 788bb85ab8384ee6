//! Remembers the totals of each caller's recent lists, and where its last pages ended.
//!
//! Each caller has its own limits, so none can evict another's lists. The number of callers is
//! bounded by that of AccessKeys.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use ring::digest;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;

/// Most lists of one caller.
const LISTS_MAX: usize = 8;
/// Most cursors of one list. The older ones serve retries, and pages that are requested in
/// parallel.
const CURSORS_MAX: usize = 8;
/// A list is forgotten after this time without a request.
const IDLE_MAX_MS: u64 = 60_000;

/// A position in the list of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) instance: InstanceId,
    /// The [version](twinkeep_api::Directory::list_version) in which `rows` was counted.
    pub(super) version: u64,
    /// The number of rows before the position.
    pub(super) rows: usize,
    /// The RPC's page token for the position.
    pub(super) token: String,
}

impl Cursor {
    pub(super) const fn first(instance: InstanceId, version: u64) -> Self {
        Self { instance, version, rows: 0, token: String::new() }
    }
}

/// What is known about one list of one caller.
#[derive(Default)]
pub(super) struct KnownList {
    /// A version of the caller's list of instances, and their ids.
    instances: Mutex<Option<(u64, Arc<[String]>)>>,
    /// For each instance, a version and the number of rows in it.
    totals: Mutex<HashMap<InstanceId, (u64, usize)>>,
    /// Oldest first.
    cursors: Mutex<VecDeque<Cursor>>,
}

impl KnownList {
    pub(super) fn instances(&self, version: u64) -> Option<Arc<[String]>> {
        self.instances.lock().clone().filter(|(read_in, _)| *read_in == version).map(|(_, ids)| ids)
    }

    pub(super) fn set_instances(&self, version: u64, ids: Arc<[String]>) {
        *self.instances.lock() = Some((version, ids));
    }

    pub(super) fn total(&self, instance: InstanceId, version: u64) -> Option<usize> {
        let (counted_in, total) = *self.totals.lock().get(&instance)?;
        (counted_in == version).then_some(total)
    }

    pub(super) fn set_total(&self, instance: InstanceId, version: u64, total: usize) {
        self.totals.lock().insert(instance, (version, total));
    }

    /// Returns the last position in a version that has at most `rows` before it.
    pub(super) fn nearest(&self, instance: InstanceId, version: u64, rows: usize) -> Cursor {
        let cursors = self.cursors.lock();
        let usable = cursors
            .iter()
            .filter(|one| one.instance == instance && one.version == version && one.rows <= rows);
        let nearest = usable.max_by_key(|one| one.rows).cloned();
        nearest.unwrap_or_else(|| Cursor::first(instance, version))
    }

    /// Returns where the most recent page ended, in any version.
    pub(super) fn latest(&self) -> Option<Cursor> {
        self.cursors.lock().back().cloned()
    }

    pub(super) fn add(&self, cursor: Cursor) {
        let mut cursors = self.cursors.lock();
        if cursors.len() == CURSORS_MAX {
            cursors.pop_front();
        }
        cursors.push_back(cursor);
    }
}

struct Slot {
    /// SHA-256 of the list's description, which contains filters of any length.
    id: Vec<u8>,
    used_ms: u64,
    list: Arc<KnownList>,
}

/// The lists of each caller, least recently used first.
#[derive(Default)]
pub(super) struct Cursors(Mutex<HashMap<CallerName, Vec<Slot>>>);

impl Cursors {
    /// Returns a caller's list with a description, or a new one.
    pub(super) fn list(
        &self,
        caller: &CallerName,
        description: &str,
        now_ms: u64,
    ) -> Arc<KnownList> {
        let id = digest::digest(&digest::SHA256, description.as_bytes()).as_ref().to_vec();
        let is_recent = |slot: &Slot| slot.used_ms.abs_diff(now_ms) < IDLE_MAX_MS;
        let mut callers = self.0.lock();
        if !callers.contains_key(caller) {
            callers.retain(|_, slots| slots.iter().any(is_recent));
        }
        let slots = callers.entry(caller.clone()).or_default();
        slots.retain(is_recent);
        let found = slots.iter().position(|slot| slot.id == id);
        let list = found.map(|at| slots.remove(at).list).unwrap_or_default();
        if slots.len() == LISTS_MAX {
            slots.remove(0);
        }
        slots.push(Slot { id, used_ms: now_ms, list: Arc::clone(&list) });
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INSTANCE: InstanceId = InstanceId::from_bytes([1; 16]);

    fn caller(name: &str) -> CallerName {
        CallerName::parse(name).unwrap()
    }

    #[test]
    fn caller_neither_sees_nor_evicts_the_lists_of_another() {
        let cursors = Cursors::default();
        for name in ["ann", "eve"] {
            assert_eq!(cursors.list(&caller(name), "keys", 0).total(INSTANCE, 1), None);
            cursors.list(&caller(name), "keys", 0).set_total(INSTANCE, 1, 7);
        }
        for number in 0..LISTS_MAX {
            cursors.list(&caller("eve"), &number.to_string(), 0);
        }
        assert_eq!(cursors.list(&caller("eve"), "keys", 0).total(INSTANCE, 1), None);
        assert_eq!(cursors.list(&caller("ann"), "keys", 0).total(INSTANCE, 1), Some(7));
        assert_eq!(cursors.list(&caller("ann"), "keys", 0).total(INSTANCE, 2), None);
    }

    #[test]
    fn idle_callers_are_forgotten() {
        let cursors = Cursors::default();
        cursors.list(&caller("ann"), "keys", 0);
        cursors.list(&caller("bob"), "keys", IDLE_MAX_MS);
        assert_eq!(cursors.0.lock().len(), 1);
    }

    #[test]
    fn nearest_cursor_is_a_recent_one_of_the_same_version() {
        let list = KnownList::default();
        for page in 1..=CURSORS_MAX + 1 {
            list.add(Cursor { rows: 10 * page, ..Cursor::first(INSTANCE, 1) });
        }
        let nearest = |version, rows| list.nearest(INSTANCE, version, rows).rows;
        assert_eq!(
            [nearest(1, 10), nearest(1, 20), nearest(1, 39), nearest(2, 20)],
            [0, 20, 30, 0]
        );
    }
}
