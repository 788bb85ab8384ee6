//! How much each caller has open on this node: calls, over all of its streams and alone, and
//! streams.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::RwLock;
use twinkeep_core::name::CallerName;

use crate::error::CallError;

/// Callers that are remembered before those without open calls are forgotten.
const CALLERS_KEPT: usize = 4096;

/// Counts each caller's open calls or streams.
pub struct CallerPermits {
    /// Most of one caller.
    max: u32,
    /// The error for a caller that is at the limit.
    refusal: fn() -> CallError,
    callers: RwLock<HashMap<CallerName, Arc<AtomicU32>>>,
}

/// A permit for open calls or a stream, released on drop.
pub struct Permit {
    open: Arc<AtomicU32>,
    count: u32,
}

impl CallerPermits {
    /// Allows each caller `max` permits, and fails further requests with `refusal`.
    pub fn new(max: u32, refusal: fn() -> CallError) -> Self {
        Self { max, refusal, callers: RwLock::default() }
    }

    /// Takes a permit for an authenticated caller.
    ///
    /// # Errors
    /// The refusal, if the caller is at its limit.
    pub fn take(&self, caller: &CallerName) -> Result<Permit, CallError> {
        self.take_many(caller, 1)
    }

    pub(super) fn take_many(&self, caller: &CallerName, count: u32) -> Result<Permit, CallError> {
        let permit = Permit { open: self.of(caller), count };
        // Increments before comparing, so that two calls cannot both take the last permit.
        if permit.open.fetch_add(count, Ordering::Relaxed) + count <= self.max {
            Ok(permit)
        } else {
            Err((self.refusal)())
        }
    }

    fn of(&self, caller: &CallerName) -> Arc<AtomicU32> {
        if let Some(open) = self.callers.read().get(caller) {
            return Arc::clone(open);
        }
        let mut callers = self.callers.write();
        if callers.len() >= CALLERS_KEPT {
            // A clone is held for as long as a call is open.
            callers.retain(|_, open| Arc::strong_count(open) > 1);
        }
        Arc::clone(callers.entry(caller.clone()).or_default())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open.fetch_sub(self.count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u32 = 1024;

    fn caller(name: &str) -> CallerName {
        CallerName::parse(name).unwrap()
    }

    #[test]
    fn caller_exhausts_only_its_own_permits() {
        let permits = CallerPermits::new(MAX, || CallError::Busy);
        let (one, other) = (caller("one"), caller("other"));
        let taken: Vec<_> = (0..MAX).map(|_| permits.take(&one).map_err(drop).unwrap()).collect();
        assert!(matches!(permits.take(&one), Err(CallError::Busy)));
        assert!(permits.take(&other).is_ok());
        drop(taken);
        assert!(permits.take(&one).is_ok(), "refusals take no place");
    }

    #[test]
    fn callers_without_open_calls_are_forgotten() {
        let permits = CallerPermits::new(MAX, || CallError::Busy);
        let _open = permits.take(&caller("open"));
        for n in 0..2 * CALLERS_KEPT {
            drop(permits.take(&caller(&format!("caller-{n}"))));
        }
        assert!(permits.callers.read().len() <= CALLERS_KEPT);
        assert!(permits.callers.read().contains_key(&caller("open")));
    }
}
