//! One shard of a cache, and the eviction policy that shares it fairly between tenants.
//!
//! A shard has no quotas, so a lone tenant can fill it. When it is full, a new entry evicts from a
//! sample of the others, in this order:
//!
//! 1. an entry that has been unused for over a minute;
//! 2. an entry of the tenant that holds the most, if that is no less than the new entry's tenant
//!    holds: the least recently used, and of equally old ones one that was never hit;
//! 3. the new entry itself.
//!
//! A tenant therefore never evicts an entry in use of a tenant that holds less.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use indexmap::map::RawEntryApiV1 as _;

use crate::state::tenant::Tenant;

/// Most entries that one eviction examines.
const SAMPLE_MAX: usize = 32;
/// The shortest round. Recency is counted in rounds, which inserts advance, so that a hit reads no
/// clock and seldom writes.
pub(super) const ROUND: Duration = Duration::from_secs(10);
/// An entry that is unused for more rounds than this is idle.
pub(super) const IDLE_ROUNDS: u32 = 6;

pub(super) struct Shard<K, V> {
    entries: IndexMap<K, Entry<V>, RandomState>,
    /// The weight of each tenant that has entries.
    held: HashMap<Tenant, usize, RandomState>,
    weight: usize,
    capacity: usize,
    round: u32,
    round_began: Instant,
    /// Counts samples, so that each takes other entries than the one before.
    samples: usize,
}

pub(super) struct Entry<V> {
    value: V,
    tenant: Tenant,
    weight: usize,
    /// Twice the round of its last use, plus 1 if that was a hit.
    used: AtomicU32,
}

impl<K: Eq + Hash, V> Shard<K, V> {
    pub(super) fn new(capacity: usize, hasher: RandomState) -> Self {
        Self {
            entries: IndexMap::with_hasher(hasher),
            held: HashMap::default(),
            weight: 0,
            capacity,
            round: 0,
            round_began: Instant::now(),
            samples: 0,
        }
    }

    /// Looks up a key by its `hash` under the shard's hasher.
    pub(super) fn get(&self, hash: u64, key: &K) -> Option<&V> {
        let (_, entry) = self.entries.raw_entry_v1().from_key_hashed_nocheck(hash, key)?;
        let used = 2 * self.round + 1;
        if entry.used.load(Relaxed) != used {
            entry.used.store(used, Relaxed);
        }
        Some(&entry.value)
    }

    /// Adds an entry, or replaces one in its position. Moves the values that leave the shard to
    /// `dropped`, and returns how many other entries were evicted.
    pub(super) fn insert(
        &mut self,
        (key, value): (K, V),
        (tenant, weight): (Tenant, usize),
        now: Instant,
        dropped: &mut Vec<V>,
    ) -> usize {
        if weight > self.capacity {
            dropped.extend(self.remove(&key));
            dropped.push(value);
            return 0;
        }
        if now.saturating_duration_since(self.round_began) >= ROUND {
            (self.round, self.round_began) = (self.round + 1, now);
        }
        let used = AtomicU32::new(2 * self.round + u32::from(self.entries.contains_key(&key)));
        let (mut new, replaced) =
            self.entries.insert_full(key, Entry { value, tenant, weight, used });
        self.weight += weight;
        *self.held.entry(tenant).or_default() += weight;
        dropped.extend(replaced.map(|entry| self.release(entry)));
        let mut evicted = 0;
        while self.weight > self.capacity {
            let Some(victim) = self.victim(new) else {
                dropped.extend(self.remove_at(new));
                break;
            };
            dropped.extend(self.remove_at(victim));
            evicted += 1;
            if new == self.entries.len() {
                new = victim;
            }
        }
        evicted
    }

    /// Chooses the entry to evict for the one at position `new`.
    fn victim(&mut self, new: usize) -> Option<usize> {
        let step = self.entries.len().div_ceil(SAMPLE_MAX);
        self.samples = self.samples.wrapping_add(1);
        let held = |entry: &Entry<V>| self.held.get(&entry.tenant).copied().unwrap_or(0);
        let own = held(&self.entries[new]);
        let rank = |at: usize| {
            let entry = &self.entries[at];
            let (used, weight) = (entry.used.load(Relaxed), held(entry));
            let is_idle = self.round - used / 2 > IDLE_ROUNDS;
            (at != new && (is_idle || weight >= own)).then_some((
                is_idle,
                weight,
                Reverse(used),
                at,
            ))
        };
        let sample = (self.samples % step..self.entries.len()).step_by(step);
        sample.filter_map(rank).max().map(|(.., at)| at)
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.entries.get_index_of(key)?;
        self.remove_at(at)
    }

    /// Removes an entry. The last entry takes its position.
    fn remove_at(&mut self, at: usize) -> Option<V> {
        let (_, entry) = self.entries.swap_remove_index(at)?;
        Some(self.release(entry))
    }

    /// Subtracts the weight of an entry that has left the map.
    fn release(&mut self, entry: Entry<V>) -> V {
        self.weight -= entry.weight;
        let held = self.held.entry(entry.tenant).or_default();
        *held -= entry.weight;
        if *held == 0 {
            self.held.remove(&entry.tenant);
        }
        entry.value
    }

    /// Returns the last value before a position, and its own position. Entries move only towards
    /// the front, so a walk from the back misses none that stays in the shard.
    pub(super) fn before(&self, position: usize) -> Option<(usize, &V)> {
        let at = position.min(self.entries.len()).checked_sub(1)?;
        Some((at, &self.entries[at].value))
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }
}
