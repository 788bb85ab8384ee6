//! Collects the keys that this node has used, for their last-used time.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use twinkeep_core::id::KeyId;

const SLOTS: usize = 1 << 14;

/// Keys that were used since they were last taken. A key that is noted already costs one load.
pub(crate) struct UsedKeys {
    /// The last key noted in each slot, as 8 of its random bytes. Keys that share a slot are just noted more often.
    noted: Box<[AtomicU64]>,
    unreported: Mutex<HashSet<KeyId>>,
}

impl Default for UsedKeys {
    fn default() -> Self {
        Self {
            noted: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            unreported: Mutex::default(),
        }
    }
}

impl UsedKeys {
    pub(crate) fn note(&self, key: KeyId) {
        let id = u128::from_le_bytes(*key.as_bytes());
        let (slot, mark) = (&self.noted[id as usize % SLOTS], (id >> 64) as u64 | 1);
        if slot.load(Ordering::Relaxed) != mark {
            slot.store(mark, Ordering::Relaxed);
            self.unreported.lock().insert(key);
        }
    }

    pub(crate) fn take(&self) -> HashSet<KeyId> {
        std::mem::take(&mut self.unreported.lock())
    }

    /// Returns keys whose report failed.
    pub(crate) fn put_back(&self, keys: &[KeyId]) {
        self.unreported.lock().extend(keys);
    }

    /// Lets the next use of every key be noted again.
    pub(crate) fn rearm(&self) {
        self.noted.iter().for_each(|slot| slot.store(0, Ordering::Relaxed));
    }
}
