//! An LRU cache of unwrapped data keys for decryption, bounded in size and age.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use ring::digest;
use tokio::time::Instant;

use super::SharedFetch;
use super::key::DataKey;

/// SHA-256 of a wrapped data key.
type Digest = [u8; 32];

/// The cache.
pub(super) struct KeyCache {
    entries: LruCache<Digest, Entry>,
}

struct Entry {
    pending_fetch: SharedFetch<Arc<DataKey>>,
    expires: Instant,
}

impl Entry {
    /// Returns whether the entry can be used. An entry does not expire while its fetch is in
    /// flight.
    fn is_usable(&self, now: Instant) -> bool {
        now < self.expires || self.pending_fetch.peek().is_none()
    }
}

impl KeyCache {
    pub(super) fn new(max: usize) -> Self {
        Self { entries: LruCache::sparse(NonZeroUsize::new(max).unwrap_or(NonZeroUsize::MIN)) }
    }

    /// Returns the cached or pending result of unwrapping a data key, or starts a fetch.
    pub(super) fn find(
        &mut self,
        wrapped: &[u8],
        expires: Instant,
        now: Instant,
        fetch: impl FnOnce() -> SharedFetch<Arc<DataKey>>,
    ) -> SharedFetch<Arc<DataKey>> {
        let digest = digest_of(wrapped);
        if let Some(entry) = self.entries.get(&digest).filter(|entry| entry.is_usable(now)) {
            return entry.pending_fetch.clone();
        }
        let pending_fetch = fetch();
        self.entries.put(digest, Entry { pending_fetch: pending_fetch.clone(), expires });
        pending_fetch
    }

    /// Removes an entry, so that a failed fetch is not cached.
    pub(super) fn forget(&mut self, wrapped: &[u8]) {
        self.entries.pop(&digest_of(wrapped));
    }

    /// Removes expired entries.
    pub(super) fn expire(&mut self, now: Instant) {
        self.entries.retain(|_, entry| entry.is_usable(now));
    }
}

fn digest_of(wrapped: &[u8]) -> Digest {
    let digest = digest::digest(&digest::SHA256, wrapped);
    digest.as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use twinkeep_envelope::message::Wrapped;

    use super::*;

    fn fetched_key() -> SharedFetch<Arc<DataKey>> {
        let key = DataKey::from_parts(vec![7; 32].into(), Wrapped::new(b"wrapped"), Instant::now());
        let pending_fetch = futures::future::ready(key.map(Arc::new)).boxed().shared();
        // Complete the fetch.
        pending_fetch.clone().now_or_never();
        pending_fetch
    }

    /// Looks up a key, and returns whether it had to be fetched.
    fn fetches(cache: &mut KeyCache, wrapped: &[u8], now: Instant) -> bool {
        let mut fetched = false;
        drop(cache.find(wrapped, now + Duration::from_secs(10), now, || {
            fetched = true;
            fetched_key()
        }));
        fetched
    }

    #[test]
    fn least_recently_used_key_is_evicted() {
        let (mut cache, now) = (KeyCache::new(2), Instant::now());
        assert!(fetches(&mut cache, b"a", now));
        assert!(fetches(&mut cache, b"b", now));
        assert!(!fetches(&mut cache, b"a", now));
        assert!(fetches(&mut cache, b"c", now));
        assert!(!fetches(&mut cache, b"a", now));
        assert!(fetches(&mut cache, b"b", now));
        assert_eq!(cache.entries.len(), 2);
    }

    #[test]
    fn fetch_in_flight_is_not_duplicated() {
        let (mut cache, now) = (KeyCache::new(10), Instant::now());
        let in_flight = || futures::future::pending().boxed().shared();
        drop(cache.find(b"a", now, now, in_flight));
        cache.expire(now);
        assert!(!fetches(&mut cache, b"a", now));
    }

    #[test]
    fn expired_key_is_fetched_again_and_swept() {
        let (mut cache, now) = (KeyCache::new(10), Instant::now());
        assert!(fetches(&mut cache, b"a", now));
        let later = now + Duration::from_secs(10);
        assert!(fetches(&mut cache, b"a", later));
        cache.expire(later);
        assert_eq!(cache.entries.len(), 1);
        cache.expire(later + Duration::from_secs(10));
        assert_eq!(cache.entries.len(), 0);
        assert!(fetches(&mut cache, b"b", later));
        cache.forget(b"b");
        assert!(fetches(&mut cache, b"b", later));
    }
}
