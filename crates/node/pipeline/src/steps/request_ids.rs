//! The ids of requests.

use std::sync::atomic::{AtomicU64, Ordering};

use twinkeep_core::id::RequestId;

/// Gives each request an id: eight random bytes of the process, then a counter.
pub(super) struct RequestIds {
    process: u64,
    next: AtomicU64,
}

impl Default for RequestIds {
    fn default() -> Self {
        // The standard library seeds its hasher from the operating system; ids are names, not
        // secrets.
        use std::hash::{BuildHasher as _, RandomState};
        Self { process: RandomState::new().hash_one(0_u8), next: AtomicU64::new(0) }
    }
}

impl RequestIds {
    pub(super) fn next(&self) -> RequestId {
        let count = self.next.fetch_add(1, Ordering::Relaxed);
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.process.to_be_bytes());
        bytes[8..].copy_from_slice(&count.to_be_bytes());
        RequestId::from_bytes(bytes)
    }
}
