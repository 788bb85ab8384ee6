//! The sort orders of keys and secrets, built in memory when a sorted list is first requested.
//!
//! An order holds only positions: texts that sort as their entries do, and end with the entry's id.
//! Callers share it, and each page reads and authorizes the records itself. Entries are tracked in
//! groups, and only a group whose stamp has changed is read again. Secrets are one group, which
//! follows their [journal](JournalEntry) and is read again only if it has missed an entry.
//! Keys by creation time have a smaller form, in `key_dates`.

mod key_dates;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use indexmap::IndexMap;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::instance::KeyCount;
use twinkeep_core::lifecycle::{keys_of, live_keys_of};
use twinkeep_core::list::List;
use twinkeep_core::policy::Subject;
use twinkeep_core::record::{KeyRecord, Record};
use twinkeep_core::secret::{JournalEntry, Secret, SecretCount};
use twinkeep_core::state::{Fault, Read, RowMark};

use self::key_dates::KeyDates;
use crate::error::CallError;
use crate::limits::ORDERS_BYTES_MAX;
use crate::ports::ControlPlane;

/// Records that are read at a time. The last read of a group of keys can be this many ids too long.
const CHUNK_ROWS: usize = 32;
/// Chunks that are read before other scans get to run.
const CHUNKS_PER_SLICE: usize = 4;
/// How much of an alias is compared, so that a position fits an encrypted page token.
const ALIAS_BYTES_MAX: usize = 200;
/// The memory of a position, without its text.
const POSITION_BYTES: usize = 80;

/// What a list is sorted by.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Sort {
    /// By name.
    Name,
    /// By creation time.
    Created,
}

impl Sort {
    /// Returns the start of every position.
    pub const fn tag(self) -> &'static str {
        match self {
            Self::Name => "name:",
            Self::Created => "created:",
        }
    }
}

/// Returns the key id or the secret's name in a position.
pub fn id_in(position: &str) -> &str {
    position.rsplit([':', ' ']).next().unwrap_or_default()
}

/// A key or a secret.
pub trait Listed: Sized + Send + Sync {
    /// How the targets of its policies start.
    const KIND: &'static str;
    /// Whether [`JournalEntry`] records the changes of the list.
    const HAS_JOURNAL: bool = false;

    /// Returns a mark for each group. It changes at least when the group's positions do.
    fn marks(instance: InstanceId) -> Vec<RowMark>;

    /// Reads [`CHUNK_ROWS`] entries of a group after an id, or fewer at its end.
    fn chunk(
        view: &dyn Read,
        instance: InstanceId,
        group: u8,
        after: Option<&str>,
        with_destroyed: bool,
    ) -> Result<Vec<Self>, Fault>;

    /// Returns the text by which this record is sorted.
    fn position(&self, sort: Sort) -> String;

    /// Loads a record of an instance by its id.
    fn find(view: &dyn Read, instance: InstanceId, id: &str) -> Result<Option<Self>, Fault>;

    /// Returns the length of the list without filters, if it is stored.
    fn stored_count(view: &dyn Read, instance: InstanceId) -> Result<Option<u64>, Fault>;

    /// Returns what policies see of this record.
    fn subject(&self) -> Subject<'_>;
}

impl Listed for KeyRecord {
    const KIND: &'static str = "key/";

    fn marks(instance: InstanceId) -> Vec<RowMark> {
        (0..=u8::MAX).map(|group| List::key_group_mark(instance, group)).collect()
    }

    fn chunk(
        view: &dyn Read,
        instance: InstanceId,
        group: u8,
        after: Option<&str>,
        with_destroyed: bool,
    ) -> Result<Vec<Self>, Fault> {
        let after = after.and_then(|id| id.parse().ok());
        let ids = key_ids(view, instance, group, after, with_destroyed, CHUNK_ROWS)?;
        Ok(Self::load_each(view, &ids)?.into_iter().flatten().collect())
    }

    fn position(&self, sort: Sort) -> String {
        let (tag, id) = (sort.tag(), self.id);
        match (sort, self.lifecycle.aliases.keys().next()) {
            (Sort::Created, _) => key_dates::position(&(self.created_ms, id)),
            // A space sorts before every character of an alias.
            (Sort::Name, Some(alias)) => format!("{tag}{:.ALIAS_BYTES_MAX$} {id}", alias.as_str()),
            (Sort::Name, None) => format!("{tag}{id}"),
        }
    }

    fn find(view: &dyn Read, _: InstanceId, id: &str) -> Result<Option<Self>, Fault> {
        id.parse().map_or(Ok(None), |id| Self::load(view, &id))
    }

    fn stored_count(view: &dyn Read, instance: InstanceId) -> Result<Option<u64>, Fault> {
        Ok(KeyCount::load(view, &instance)?.map(|count| count.keys))
    }

    fn subject(&self) -> Subject<'_> {
        Subject::Key(self)
    }
}

/// Reads `limit` key ids of a group after an id, or fewer at its end.
fn key_ids(
    view: &dyn Read,
    instance: InstanceId,
    group: u8,
    after: Option<KeyId>,
    with_destroyed: bool,
    limit: usize,
) -> Result<Vec<KeyId>, Fault> {
    let before_group = (u128::from(group) << 120).checked_sub(1);
    let before_group = before_group.map(|id| KeyId::from_bytes(id.to_be_bytes()));
    let ids_of = if with_destroyed { keys_of } else { live_keys_of };
    let mut ids = ids_of(view, instance, after.or(before_group), limit)?;
    ids.retain(|id| id.as_bytes()[0] == group);
    Ok(ids)
}

impl Listed for Secret {
    const KIND: &'static str = "secret/";
    const HAS_JOURNAL: bool = true;

    /// A secret's position never changes, and each creation or deletion writes the count.
    fn marks(instance: InstanceId) -> Vec<RowMark> {
        vec![RowMark::of(SecretCount::TABLE, &SecretCount::row(&instance))]
    }

    fn chunk(
        view: &dyn Read,
        instance: InstanceId,
        _: u8,
        after: Option<&str>,
        _: bool,
    ) -> Result<Vec<Self>, Fault> {
        let after = after.and_then(|name| name.parse().ok());
        Self::page(view, instance, "", after.as_ref(), CHUNK_ROWS)
    }

    fn position(&self, sort: Sort) -> String {
        match sort {
            Sort::Name => format!("{}{}", sort.tag(), self.name),
            Sort::Created => format!("{}{:015}:{}", sort.tag(), self.created_ms, self.name),
        }
    }

    fn find(view: &dyn Read, instance: InstanceId, id: &str) -> Result<Option<Self>, Fault> {
        id.parse().map_or(Ok(None), |name| Self::load(view, &(instance, name)))
    }

    fn stored_count(view: &dyn Read, instance: InstanceId) -> Result<Option<u64>, Fault> {
        Ok(Some(SecretCount::of(view, instance)?.secrets))
    }

    fn subject(&self) -> Subject<'_> {
        Subject::Secret(self)
    }
}

#[derive(Default)]
struct Group {
    /// The stamp before the group's first entry was read.
    stamp: Option<u64>,
    /// In the order of the store.
    positions: Vec<Arc<str>>,
    /// The same positions in their own order. One set for all groups would miss the processor's
    /// cache at each insertion.
    sorted: BTreeSet<Arc<str>>,
    /// Whether more entries follow the last position.
    is_partial: bool,
    /// The last entry of the journal that the positions reflect.
    journal: Option<u64>,
}

impl Group {
    /// Sets or removes the position of an id.
    fn replace(&mut self, id: &str, new: Option<String>, bytes: &AtomicUsize) {
        let new = new.map(Arc::<str>::from);
        let range = match self.positions.binary_search_by(|at| id_in(at).cmp(id)) {
            Ok(index) => index..index + 1,
            Err(index) => index..index,
        };
        if let Some(former) = self.positions.splice(range, new.clone()).next() {
            self.sorted.remove(&former);
            bytes.fetch_sub(POSITION_BYTES + former.len(), Relaxed);
        }
        if let Some(new) = new {
            bytes.fetch_add(POSITION_BYTES + new.len(), Relaxed);
            self.sorted.insert(new);
        }
    }
}

/// One list in one order.
pub struct Order(Entries);

enum Entries {
    Texts(Vec<Group>),
    KeyDates(KeyDates),
}

impl Order {
    fn new((kind, _, sort, _): OrderId) -> Self {
        Self(match (kind, sort) {
            (<KeyRecord as Listed>::KIND, Sort::Created) => Entries::KeyDates(KeyDates::default()),
            _ => Entries::Texts(Vec::new()),
        })
    }

    /// Returns up to `limit` positions that have a prefix, from a bound on.
    pub fn walk(
        &self,
        from: Bound<&str>,
        descends: bool,
        prefix: &str,
        limit: usize,
    ) -> Result<Vec<String>, CallError> {
        let groups = match &self.0 {
            Entries::KeyDates(dates) => return dates.walk(from, descends, limit),
            Entries::Texts(groups) => groups,
        };
        let end = format!("{prefix}{}", char::MAX);
        let range = match (from, descends) {
            (Included(at) | Excluded(at), false) if at >= prefix => (from, Unbounded),
            (Included(at) | Excluded(at), true) if at < end.as_str() => (Unbounded, from),
            (_, false) => (Included(prefix), Unbounded),
            (_, true) => (Unbounded, Excluded(end.as_str())),
        };
        let ranges = groups.iter().map(|group| group.sorted.range::<str, _>(range));
        let found = merge(ranges, descends).take_while(|at| at.starts_with(prefix));
        Ok(found.take(limit).map(ToString::to_string).collect())
    }
}

/// Merges sorted ranges that have no entry in common.
fn merge<R: DoubleEndedIterator<Item: Ord>>(
    ranges: impl Iterator<Item = R>,
    descends: bool,
) -> impl Iterator<Item = R::Item> {
    let advance =
        move |mut rest: R| Some((if descends { rest.next_back() } else { rest.next() }?, rest));
    let mut heads: BTreeMap<_, _> = ranges.filter_map(advance).collect();
    std::iter::from_fn(move || {
        let (next, rest) = if descends { heads.pop_last() } else { heads.pop_first() }?;
        heads.extend(advance(rest));
        Some(next)
    })
}

type OrderId = (&'static str, InstanceId, Sort, bool);
/// An order, and the memory of its positions.
type SharedOrder = (Arc<AsyncMutex<Order>>, Arc<AtomicUsize>);

/// The node's orders.
#[derive(Default)]
pub struct Orders {
    /// Least recently used first.
    all: Mutex<IndexMap<OrderId, SharedOrder>>,
}

impl Orders {
    /// Returns an order that is at least as new as this node's applied index. Calls for one order
    /// take turns, and a cancelled call leaves what it has read to the next.
    pub async fn current<R: Listed>(
        &self,
        control: &dyn ControlPlane,
        instance: InstanceId,
        sort: Sort,
        with_destroyed: bool,
    ) -> Result<OwnedMutexGuard<Order>, Fault> {
        let (order, bytes) = self.used((R::KIND, instance, sort, with_destroyed));
        let mut order = order.lock_owned().await;
        let groups = match &mut order.0 {
            Entries::Texts(groups) => groups,
            Entries::KeyDates(dates) => {
                dates.update(control, instance, with_destroyed, &bytes).await?;
                return Ok(order);
            }
        };
        let marks = R::marks(instance);
        groups.resize_with(marks.len(), Group::default);
        let mut chunks = 0_usize;
        for (number, mark) in (0..=u8::MAX).zip(marks) {
            let (group, stamp) = (&mut groups[usize::from(number)], Some(control.changed_at(mark)));
            while group.is_partial || group.stamp != stamp {
                if group.is_partial {
                    let after = group.positions.last().map(|at| id_in(at));
                    let chunk =
                        R::chunk(&*control.view(), instance, number, after, with_destroyed)?;
                    for entry in &chunk {
                        let position: Arc<str> = entry.position(sort).into();
                        bytes.fetch_add(POSITION_BYTES + position.len(), Relaxed);
                        group.positions.push(Arc::clone(&position));
                        group.sorted.insert(position);
                    }
                    group.is_partial = chunk.len() == CHUNK_ROWS;
                } else if let Some(seen) = group.journal {
                    let view = control.view();
                    let names = JournalEntry::names_after(&*view, instance, seen, CHUNK_ROWS)?;
                    for name in names.iter().flatten() {
                        let entry = R::find(&*view, instance, name.as_str())?;
                        let new = entry.map(|entry| entry.position(sort));
                        group.replace(name.as_str(), new, &bytes);
                    }
                    let count = names.map(|names| names.len());
                    group.journal = count.map(|count| seen + count as u64);
                    group.stamp = stamp.filter(|_| count.is_some_and(|count| count < CHUNK_ROWS));
                } else {
                    let kept = group.positions.len().saturating_sub(16 * CHUNK_ROWS);
                    for former in group.positions.drain(kept..) {
                        group.sorted.remove(&former);
                        bytes.fetch_sub(POSITION_BYTES + former.len(), Relaxed);
                    }
                    if R::HAS_JOURNAL && kept == 0 {
                        group.journal = JournalEntry::last(&*control.view(), instance)?;
                    }
                    (group.stamp, group.is_partial) = (stamp.filter(|_| kept == 0), kept == 0);
                }
                chunks += 1;
                if chunks.is_multiple_of(CHUNKS_PER_SLICE) {
                    tokio::task::yield_now().await;
                }
            }
        }
        Ok(order)
    }

    /// Returns an order, and drops others until all but the largest fit [`ORDERS_BYTES_MAX`]. The
    /// instance that holds the most loses its least recently used order.
    fn used(&self, id: OrderId) -> SharedOrder {
        let size = |(_, bytes): &SharedOrder| 256 * size_of::<Group>() + bytes.load(Relaxed);
        // Freed after the lock is released.
        let mut dropped = Vec::new();
        let mut all = self.all.lock();
        let order = all.shift_remove(&id);
        let order =
            order.unwrap_or_else(|| (Arc::new(AsyncMutex::new(Order::new(id))), Arc::default()));
        all.insert(id, order.clone());
        let largest = all.iter().max_by_key(|(_, order)| size(order)).map(|(id, _)| *id);
        let mut held = HashMap::<InstanceId, usize>::new();
        for (id, order) in all.iter().filter(|(id, _)| Some(**id) != largest) {
            *held.entry(id.1).or_default() += size(order);
        }
        let may_go = |other: &&OrderId| Some(**other) != largest && **other != id;
        while held.values().sum::<usize>() > ORDERS_BYTES_MAX
            && let Some(&evicted) = all.keys().rev().filter(may_go).max_by_key(|at| held[&at.1])
            && let Some(order) = all.shift_remove(&evicted)
        {
            held.entry(evicted.1).and_modify(|bytes| *bytes = bytes.saturating_sub(size(&order)));
            dropped.push(order);
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn walk_merges_the_groups_in_both_directions() {
        let group = |positions: &[&str]| Group {
            sorted: positions.iter().copied().map(Arc::from).collect(),
            ..Group::default()
        };
        let groups = [&["a1", "b1", "b4"][..], &[], &["b2", "b3", "c1"]].map(group).into();
        let order = Order(Entries::Texts(groups));
        assert_eq!(order.walk(Unbounded, false, "b", 9).unwrap(), ["b1", "b2", "b3", "b4"]);
        assert_eq!(order.walk(Excluded("b1"), false, "", 2).unwrap(), ["b2", "b3"]);
        assert_eq!(order.walk(Included("b3"), true, "b", 9).unwrap(), ["b3", "b2", "b1"]);
    }

    /// Uses an order of each instance and sort in turn, and gives it a size in tenths of the limit.
    /// Returns the tenths of those that are left.
    fn left_after(uses: &[(u8, Sort, usize)]) -> Vec<usize> {
        let (orders, tenth) = (Orders::default(), ORDERS_BYTES_MAX / 10);
        for &(instance, sort, tenths) in uses {
            let id = ("key/", InstanceId::from_bytes([instance; 16]), sort, false);
            orders.used(id).1.store(tenths * tenth, Relaxed);
            orders.used(id);
        }
        orders.all.lock().values().map(|(_, bytes)| bytes.load(Relaxed) / tenth).collect()
    }

    #[test]
    fn order_over_the_limit_survives_the_lists_of_other_instances() {
        assert_eq!(left_after(&[(1, Sort::Created, 11), (2, Sort::Name, 1)]), [11, 1]);
    }

    #[test]
    fn instance_that_holds_the_most_loses_its_oldest_order() {
        use Sort::{Created, Name};
        let uses = [(1, Name, 1), (2, Name, 9), (3, Name, 3), (3, Created, 4), (4, Name, 2)];
        assert_eq!(left_after(&uses), [1, 9, 4, 2]);
    }
}
