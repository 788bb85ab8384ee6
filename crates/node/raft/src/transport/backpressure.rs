//! Refuses the leader's entries while Raft has left an earlier one unanswered for too long.
//!
//! A node whose disk hangs keeps running. The leader retries for as long as that lasts, and
//! openraft would keep every attempt in memory.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::boot_checks::StartsGeneration;

/// Longer than the leader waits for a response.
const UNANSWERED_MAX: Duration = Duration::from_secs(10);

/// The requests of one stream that have no response yet, oldest first.
pub(super) type InFlight<T = StartsGeneration> = Mutex<VecDeque<(T, Instant)>>;

/// The open streams of entries.
pub(super) struct Streams<T = StartsGeneration>(Mutex<Vec<Weak<InFlight<T>>>>);

impl<T> Streams<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Registers a stream, until the result is dropped.
    pub(super) fn open(&self) -> Arc<InFlight<T>> {
        let (stream, mut streams) = (Arc::default(), self.0.lock());
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&stream));
        stream
    }

    /// Returns whether a request has been waiting for Raft for too long.
    pub(super) fn is_stuck(&self, now: Instant) -> bool {
        let streams = self.0.lock();
        let mut oldest =
            streams.iter().filter_map(|stream| Some(stream.upgrade()?.lock().front()?.1));
        oldest.any(|since| now - since >= UNANSWERED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_stuck_until_the_old_request_is_answered_or_its_stream_ends() {
        let (streams, now) = (Streams::new(), Instant::now());
        let (stream, later) = (streams.open(), now + UNANSWERED_MAX);
        stream.lock().extend([((), now), ((), later)]);
        assert!(!streams.is_stuck(now) && streams.is_stuck(later));
        stream.lock().pop_front();
        assert!(!streams.is_stuck(later) && streams.is_stuck(later + UNANSWERED_MAX));
        drop(stream);
        assert!(!streams.is_stuck(later + UNANSWERED_MAX));
    }
}
