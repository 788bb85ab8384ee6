//! An LRU cache of at most [`INSTANCE_KEYS_MAX`] instance keys, each unwrapped on first use.

use std::collections::HashMap;
use std::sync::Arc;

use twinkeep_core::id::{InstanceId, InstanceKeyVersion};

use crate::protected::ProtectedKey;

/// Maximum number of cached instance keys.
pub(crate) const INSTANCE_KEYS_MAX: usize = 256;

/// Identifies one version of an instance's key.
pub(crate) type InstanceKeyId = (InstanceId, InstanceKeyVersion);

/// The cache of unwrapped instance keys.
#[derive(Debug, Default)]
pub(crate) struct InstanceKeys {
    entries: HashMap<InstanceKeyId, Entry>,
    clock: u64,
}

#[derive(Debug)]
struct Entry {
    key: Arc<ProtectedKey>,
    last_used: u64,
}

impl InstanceKeys {
    pub(crate) fn get(&mut self, name: &InstanceKeyId) -> Option<Arc<ProtectedKey>> {
        self.clock += 1;
        let entry = self.entries.get_mut(name)?;
        entry.last_used = self.clock;
        Some(entry.key.clone())
    }

    pub(crate) fn names(&self) -> Vec<InstanceKeyId> {
        self.entries.keys().copied().collect()
    }

    pub(crate) fn remove(&mut self, name: &InstanceKeyId) {
        self.entries.remove(name);
    }

    /// Inserts a key, evicting the least recently used key if the cache is full.
    pub(crate) fn insert(&mut self, name: InstanceKeyId, key: Arc<ProtectedKey>) {
        if self.entries.len() >= INSTANCE_KEYS_MAX && !self.entries.contains_key(&name) {
            let oldest =
                self.entries.iter().min_by_key(|(_, entry)| entry.last_used).map(|(name, _)| *name);
            oldest.map(|name| self.entries.remove(&name));
        }
        self.clock += 1;
        self.entries.insert(name, Entry { key, last_used: self.clock });
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_envelope::OpenKey;
    use twinkeep_sysmem::Arena;

    use super::*;

    fn name(number: u32) -> InstanceKeyId {
        let mut id = [0; 16];
        id[..4].copy_from_slice(&number.to_be_bytes());
        (InstanceId::from_bytes(id), InstanceKeyVersion::FIRST)
    }

    fn key(arena: &Arena) -> Arc<ProtectedKey> {
        Arc::new(ProtectedKey::new(OpenKey::build(|_| ()), arena).unwrap())
    }

    #[test]
    fn least_recently_used_key_is_evicted() {
        let arena = Arena::new(INSTANCE_KEYS_MAX + 1).unwrap();
        let mut keys = InstanceKeys::default();
        for number in 0..u32::try_from(INSTANCE_KEYS_MAX).unwrap() {
            keys.insert(name(number), key(&arena));
        }
        keys.get(&name(0)).unwrap();
        keys.insert(name(9999), key(&arena));
        assert_eq!(keys.entries.len(), INSTANCE_KEYS_MAX);
        assert!(keys.get(&name(0)).is_some(), "was used last");
        assert!(keys.get(&name(1)).is_none(), "was evicted");
        assert!(keys.get(&name(9999)).is_some());
    }
}
