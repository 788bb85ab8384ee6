//! This node's counts of encryptions: some 60 bytes for each key version that it has encrypted
//! with.

use std::collections::HashMap;

use parking_lot::Mutex;
use twinkeep_core::id::{KeyId, KeyVersionId};
use twinkeep_core::record::UsageCounter;
use twinkeep_crypto::{Blocked, Error as BackendError};
use twinkeep_pipeline::error::CallError;

/// Version ids are random, so two keys rarely share a lock.
const SHARDS: usize = 64;

type Shard = Mutex<HashMap<KeyVersionId, Count>>;

pub(super) struct Counts([Shard; SHARDS]);

#[derive(Clone, Copy)]
pub(super) struct Count {
    pub(super) key: KeyId,
    /// The replicated count at the first encryption since the last check; `None` until that
    /// encryption.
    recorded: Option<u64>,
    pub(super) unreported: u64,
}

impl Count {
    fn add_to(&mut self, recorded: u64) -> Result<(), BackendError> {
        if recorded.saturating_add(self.unreported) >= UsageCounter::ENCRYPTIONS_MAX {
            return Err(Blocked::UsageExhausted.into());
        }
        self.unreported += 1;
        Ok(())
    }
}

impl Counts {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }

    /// Counts an encryption, unless the version is at its limit. No lock is held while
    /// `read_recorded` reads the replicated count.
    pub(super) fn add(
        &self,
        (key, version): (KeyId, KeyVersionId),
        read_recorded: impl FnOnce() -> Result<u64, CallError>,
    ) -> Result<(), CallError> {
        let mut counts = self.shard(version).lock();
        if let Some(count) = counts.get_mut(&version)
            && let Some(recorded) = count.recorded
        {
            return Ok(count.add_to(recorded)?);
        }
        drop(counts);
        let read = read_recorded()?;
        let mut counts = self.shard(version).lock();
        let count = counts.entry(version).or_insert(Count { key, recorded: None, unreported: 0 });
        // Another call may have read a newer count meanwhile.
        let recorded = count.recorded.unwrap_or(0).max(read);
        count.recorded = Some(recorded);
        Ok(count.add_to(recorded)?)
    }

    /// Returns the versions that were used since the last call. Their next encryption reads the
    /// replicated count again.
    pub(super) fn take_used(&self) -> Vec<(KeyVersionId, Count)> {
        let mut used = Vec::new();
        for shard in &self.0 {
            for (version, count) in shard.lock().iter_mut() {
                used.extend(count.recorded.take().map(|_| (*version, *count)));
            }
        }
        used
    }

    pub(super) fn subtract_reported(&self, version: KeyVersionId, reported: u64) {
        self.shard(version).lock().entry(version).and_modify(|count| count.unreported -= reported);
    }

    fn shard(&self, version: KeyVersionId) -> &Shard {
        &self.0[usize::from(version.as_bytes()[0]) % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids() -> (KeyId, KeyVersionId) {
        (KeyId::from_bytes([1; 16]), KeyVersionId::from_random([2; 16]))
    }

    #[test]
    fn encryptions_stop_at_the_limit_though_the_last_are_not_reported() {
        let counts = Counts::new();
        let add = |()| counts.add(ids(), || Ok((1 << 31) - 2)).is_ok();
        assert_eq!([(); 4].map(add), [true, true, false, false]);
    }

    #[test]
    fn encryptions_are_counted_while_another_reads_the_store() {
        let counts = Counts::new();
        let slow_read = || -> Result<u64, CallError> {
            assert!(counts.0.iter().all(|shard| shard.try_lock().is_some()));
            counts.add(ids(), || Ok(7))?;
            Ok(5)
        };
        counts.add(ids(), slow_read).unwrap();
        let recorded = counts.shard(ids().1).lock()[&ids().1].recorded;
        assert_eq!(recorded, Some(7));
        counts.add(ids(), || panic!("the count is known")).unwrap();
        assert_eq!(counts.take_used()[0].1.unreported, 3);
        assert!(counts.take_used().is_empty());
    }
}
