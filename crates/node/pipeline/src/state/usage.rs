//! Collects the keys that this node has used, for their last-used time.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use twinkeep_core::id::KeyId;
use twinkeep_core::record::KeyRecord;

use super::records::Cached;

/// Keys that were used since they were last taken. A key is noted once per round, and again if its
/// record is read again.
pub struct UsedKeys {
    round: AtomicU32,
    unreported: Mutex<HashSet<KeyId>>,
}

impl Default for UsedKeys {
    fn default() -> Self {
        Self { round: AtomicU32::new(1), unreported: Mutex::default() }
    }
}

impl UsedKeys {
    pub fn note(&self, key: &Cached<KeyRecord>) {
        let round = self.round.load(Ordering::Relaxed);
        if key.noted_in().load(Ordering::Relaxed) != round {
            key.noted_in().store(round, Ordering::Relaxed);
            self.unreported.lock().insert(key.id);
        }
    }

    pub fn take(&self) -> HashSet<KeyId> {
        std::mem::take(&mut self.unreported.lock())
    }

    /// Returns keys whose report failed.
    pub fn put_back(&self, keys: &[KeyId]) {
        self.unreported.lock().extend(keys);
    }

    /// Lets the next use of every key be noted again.
    pub fn rearm(&self) {
        self.round.fetch_add(1, Ordering::Relaxed);
    }
}
