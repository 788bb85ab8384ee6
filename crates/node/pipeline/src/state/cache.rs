//! A concurrent cache with metrics, bounded by a number of entries or by memory, and shared fairly
//! between tenants (see `cache_shard`).
//!
//! An entry is dropped by the call that evicts, removes or clears it, never later. Sealing relies
//! on that to wipe open keys.

use std::hash::{BuildHasher as _, Hash};
use std::time::Instant;

use foldhash::fast::RandomState;
use parking_lot::RwLock;

use crate::metrics::CacheMeter;
use crate::state::cache_shard::{Entry, Shard};
use crate::state::tenant::Tenant;

/// Independent of the number of cores, so that a shard of the smallest budget holds a large record.
const SHARDS: usize = 16;

pub(super) struct Bounded<K, V> {
    shards: Vec<RwLock<Shard<K, V>>>,
    shard_capacity: usize,
    /// Also the shards' hasher, so that a lookup hashes its key once.
    hasher: RandomState,
    /// Estimates a value's heap memory. Without it, entries are counted.
    heap_bytes: Option<fn(&V) -> usize>,
    meter: CacheMeter,
}

impl<K: Eq + Hash, V: Clone> Bounded<K, V> {
    /// An entry with its hash and index, in tables that grow by doubling.
    const ENTRY_BYTES: usize = 2 * (size_of::<(K, Entry<V>)>() + 20);

    /// Holds at most `max` entries, or 32 if that is more. The name is the cache's label in the
    /// metrics.
    pub(super) fn new(name: &'static str, max: usize) -> Self {
        Self::with_capacity(name, max.max(32), None)
    }

    /// Holds entries of about `bytes` in total. Memory is allocated as it fills.
    pub(super) fn with_budget(
        name: &'static str,
        bytes: usize,
        heap_bytes: fn(&V) -> usize,
    ) -> Self {
        Self::with_capacity(name, bytes, Some(heap_bytes))
    }

    fn with_capacity(
        name: &'static str,
        capacity: usize,
        heap_bytes: Option<fn(&V) -> usize>,
    ) -> Self {
        let (shard_capacity, hasher) = (capacity / SHARDS, RandomState::default());
        let shards =
            (0..SHARDS).map(|_| RwLock::new(Shard::new(shard_capacity, hasher.clone()))).collect();
        Self { shards, shard_capacity, hasher, heap_bytes, meter: CacheMeter::of(name) }
    }

    /// Chooses by the middle bits of the hash: a shard's table uses the lowest and the highest.
    fn shard(&self, hash: u64) -> &RwLock<Shard<K, V>> {
        &self.shards[(hash >> 32) as usize % SHARDS]
    }

    pub(super) fn get(&self, key: &K) -> Option<V> {
        let hash = self.hasher.hash_one(key);
        let found = self.shard(hash).read().get(hash, key).cloned();
        self.meter.looked_up(found.is_some());
        found
    }

    /// Caches a value in a tenant's share. A full cache may drop it at once.
    pub(super) fn insert(&self, key: K, value: V, tenant: Tenant) {
        self.insert_at(key, value, tenant, Instant::now());
    }

    fn insert_at(&self, key: K, value: V, tenant: Tenant, now: Instant) {
        let weight = self.heap_bytes.map_or(1, |heap| Self::ENTRY_BYTES + heap(&value));
        // Dropped after the shard is unlocked.
        let mut dropped = Vec::new();
        let shard = self.shard(self.hasher.hash_one(&key));
        let evicted = shard.write().insert((key, value), (tenant, weight), now, &mut dropped);
        self.meter.moved(dropped.len(), 1);
        self.meter.evicted(evicted);
    }

    pub(super) fn remove(&self, key: &K) {
        let removed = self.shard(self.hasher.hash_one(key)).write().remove(key);
        self.meter.moved(usize::from(removed.is_some()), 0);
    }

    /// Visits at least the entries that stay in the cache meanwhile. Holds no lock between two of
    /// them.
    pub(super) fn values(&self) -> impl Iterator<Item = V> {
        Values { shards: &self.shards, position: usize::MAX }
    }

    pub(super) fn clear(&self) {
        for shard in &self.shards {
            let empty = Shard::new(self.shard_capacity, self.hasher.clone());
            let cleared = std::mem::replace(&mut *shard.write(), empty);
            self.meter.moved(cleared.count(), 0);
        }
    }
}

/// Walks each shard from its last entry to its first.
struct Values<'a, K, V> {
    shards: &'a [RwLock<Shard<K, V>>],
    /// Of the last value returned from the first of the shards.
    position: usize,
}

impl<K: Eq + Hash, V: Clone> Iterator for Values<'_, K, V> {
    type Item = V;

    fn next(&mut self) -> Option<V> {
        loop {
            let (shard, rest) = self.shards.split_first()?;
            if let Some((at, value)) = shard.read().before(self.position) {
                self.position = at;
                return Some(value.clone());
            }
            (self.shards, self.position) = (rest, usize::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};
    use std::sync::Arc;

    use twinkeep_core::id::InstanceId;

    use super::*;
    use crate::state::cache_shard::{IDLE_ROUNDS, ROUND};

    /// The bytes of [`Tenants`]' cache.
    const BUDGET: usize = 4 << 20;

    /// A cache on a stopped clock. A key is a tenant and an id, and a value its own size.
    struct Tenants {
        cache: Bounded<(u8, u64), usize>,
        now: Instant,
    }

    impl Tenants {
        /// How many entries without heap memory fit.
        const ENTRIES: usize = BUDGET / Bounded::<(u8, u64), usize>::ENTRY_BYTES;

        fn new() -> Self {
            let cache = Bounded::with_budget("test", BUDGET, |bytes: &usize| *bytes);
            Self { cache, now: Instant::now() }
        }

        /// Uses each of a tenant's keys twice, and returns how many had to be loaded.
        fn misses(&self, tenant: u8, keys: usize, bytes: usize) -> usize {
            let owner = Tenant::of(InstanceId::from_bytes([tenant; 16]));
            let misses = |key: &(u8, u64)| {
                let is_miss = self.cache.get(key).is_none();
                if is_miss {
                    self.cache.insert_at(*key, bytes, owner, self.now);
                }
                self.cache.get(key);
                is_miss
            };
            // Random like real ids, so that the shards fill evenly.
            let id =
                |number: usize| BuildHasherDefault::<DefaultHasher>::default().hash_one(number);
            (0..keys).map(|number| (tenant, id(number))).filter(misses).count()
        }
    }

    #[test]
    fn flood_evicts_nothing_of_a_tenant_that_holds_less() {
        for flood_bytes in [0, 8192] {
            let (tenants, quarter) = (Tenants::new(), Tenants::ENTRIES / 4);
            assert_eq!((tenants.misses(1, quarter, 0), tenants.misses(2, 3, 0)), (quarter, 3));
            assert_eq!(tenants.misses(3, 2 * Tenants::ENTRIES, flood_bytes), 2 * Tenants::ENTRIES);
            assert_eq!((tenants.misses(1, quarter, 0), tenants.misses(2, 3, 0)), (0, 0));
        }
    }

    #[test]
    fn new_tenant_takes_its_room_from_the_largest() {
        let (tenants, quarter) = (Tenants::new(), Tenants::ENTRIES / 4);
        tenants.misses(1, 2 * Tenants::ENTRIES, 0);
        assert_eq!(tenants.misses(2, quarter, 0), quarter);
        assert_eq!(tenants.misses(2, quarter, 0), 0);
    }

    #[test]
    fn lone_tenant_gets_the_whole_cache_once_the_others_are_idle() {
        let (mut tenants, most) = (Tenants::new(), Tenants::ENTRIES / 8 * 7);
        tenants.misses(1, most, 0);
        assert_eq!(tenants.misses(1, most, 0), 0);
        for _ in 0..IDLE_ROUNDS {
            tenants.now += ROUND;
            assert!(tenants.misses(2, most, 0) > most / 3, "the first tenant keeps its half");
        }
        tenants.now += ROUND;
        let misses = (0..3).map(|_| tenants.misses(2, most, 0)).min().unwrap();
        assert!(misses < most / 100, "{misses} of {most}");
    }

    /// Erasing a key relies on this to find its open copy.
    #[test]
    fn values_visits_every_entry_that_stays_while_others_come_and_go() {
        let cache = Bounded::new("test", 1 << 16);
        (0..1000).for_each(|i| cache.insert(i, i, Tenant::NONE));
        let mut seen = std::collections::BTreeSet::new();
        for (step, value) in cache.values().enumerate() {
            seen.insert(value);
            let staying = (2 * step + 1) % 1000;
            cache.remove(&(staying - 1));
            cache.insert(staying, staying, Tenant::NONE);
        }
        assert!((1..1000).step_by(2).all(|staying| seen.contains(&staying)));
    }

    #[test]
    fn cache_never_holds_more_than_its_bound() {
        let cache = Bounded::new("test", 64);
        for i in 0..10_000 {
            cache.insert(i, i, Tenant::NONE);
            assert!(cache.values().count() <= 64);
        }
        assert!(cache.values().count() > 32, "most of the capacity is used");
    }

    #[test]
    fn large_values_take_more_of_a_budget() {
        let cache = Bounded::with_budget("test", 1 << 20, |bytes: &usize| *bytes);
        (0..5000).for_each(|i| cache.insert(i, 8, Tenant::NONE));
        assert_eq!(cache.values().count(), 5000);
        (0..5000).for_each(|i| cache.insert(i, 8192, Tenant::NONE));
        assert!((1 << 19..=1 << 20).contains(&cache.values().sum::<usize>()));
    }

    #[test]
    fn value_over_the_budget_removes_the_one_it_replaces() {
        let cache = Bounded::with_budget("test", 1 << 20, |bytes: &usize| *bytes);
        cache.insert(0, 8, Tenant::NONE);
        cache.insert(0, 2 << 20, Tenant::NONE);
        assert_eq!(cache.get(&0), None);
    }

    #[test]
    fn entry_in_use_survives_a_scan() {
        let cache = Bounded::new("test", 64);
        cache.insert(0, "kept", Tenant::NONE);
        for i in 1..10_000 {
            assert_eq!(cache.get(&0), Some("kept"));
            cache.insert(i, "passing", Tenant::NONE);
        }
    }

    #[test]
    fn evicted_removed_and_cleared_values_are_dropped_at_once() {
        let (cache, value) = (Bounded::new("test", 32), Arc::new(()));
        let held = || Arc::strong_count(&value) - 1;
        (0..1000).for_each(|i| cache.insert(i, Arc::clone(&value), Tenant::NONE));
        assert_eq!(held(), 32);
        cache.remove(&999);
        assert_eq!(held(), 31);
        cache.clear();
        assert_eq!(held(), 0);
    }
}
