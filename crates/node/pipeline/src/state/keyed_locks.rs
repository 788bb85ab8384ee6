//! Per-key locks, so that a thousand concurrent calls for an uncached key open it only once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// One async lock per key. An entry exists only while a task holds or awaits its lock.
pub(crate) struct KeyedLocks<K: Eq + Hash + Clone> {
    locks: Mutex<HashMap<K, Arc<AsyncMutex<()>>>>,
}

impl<K: Eq + Hash + Clone> Default for KeyedLocks<K> {
    fn default() -> Self {
        Self { locks: Mutex::default() }
    }
}

/// The lock of one key, released on drop.
pub struct KeyedGuard<'a, K: Eq + Hash + Clone> {
    // Dropped in this order: the lock, then the waiter.
    _lock: OwnedMutexGuard<()>,
    _waiter: Waiter<'a, K>,
}

/// A task that holds or awaits the lock of one key.
struct Waiter<'a, K: Eq + Hash + Clone> {
    locks: &'a KeyedLocks<K>,
    key: K,
}

impl<K: Eq + Hash + Clone> KeyedLocks<K> {
    /// Waits for the lock. Cancelling the wait leaves no entry behind.
    pub(crate) async fn take(&self, key: K) -> KeyedGuard<'_, K> {
        let lock = Arc::clone(self.locks.lock().entry(key.clone()).or_default());
        let waiter = Waiter { locks: self, key };
        KeyedGuard { _lock: lock.lock_owned().await, _waiter: waiter }
    }
}

impl<K: Eq + Hash + Clone> Drop for Waiter<'_, K> {
    fn drop(&mut self) {
        let mut locks = self.locks.locks.lock();
        // Any other task that holds or awaits the key's lock has a clone, taken under the map's
        // lock.
        if locks.get(&self.key).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            locks.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::task::{JoinSet, yield_now};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn lock_is_exclusive_per_key() {
        let (locks, inside) = (Arc::new(KeyedLocks::default()), Arc::new(AtomicUsize::new(0)));
        let other = locks.take(0).await;
        let mut tasks = JoinSet::new();
        for _ in 0..100 {
            let (locks, inside) = (Arc::clone(&locks), Arc::clone(&inside));
            tasks.spawn(async move {
                let _guard = locks.take(1).await;
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                yield_now().await;
                inside.fetch_sub(1, Ordering::SeqCst);
            });
        }
        tasks.join_all().await;
        drop(other);
        assert!(locks.locks.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_wait_leaves_no_entry() {
        let locks = KeyedLocks::default();
        let first = locks.take(1).await;
        assert!(timeout(Duration::from_millis(1), locks.take(1)).await.is_err());
        drop(first);
        assert!(locks.locks.lock().is_empty());
    }
}
