//! Clocks for tests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use twinkeep_core::clock::{Clock, UnixMs};

/// The default wall time of these clocks.
const START_MS: UnixMs = 1_700_000_000_000;

/// A clock that moves only when the test moves it.
#[derive(Debug)]
pub struct ManualClock {
    /// The monotonic time, in milliseconds.
    pub steady: AtomicU64,
    /// The wall time, in milliseconds.
    pub wall: AtomicU64,
}

impl ManualClock {
    /// Returns a clock with this monotonic time and wall time, in milliseconds.
    #[must_use]
    pub fn at(steady: u64, wall: UnixMs) -> Self {
        Self { steady: steady.into(), wall: wall.into() }
    }

    /// Advances both times by whole milliseconds.
    pub fn advance(&self, by: Duration) {
        let ms = u64::try_from(by.as_millis()).expect("a test advances by less than 2^64 ms");
        self.steady.fetch_add(ms, Ordering::SeqCst);
        self.wall.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Default for ManualClock {
    fn default() -> Self {
        Self::at(0, START_MS)
    }
}

impl Clock for ManualClock {
    fn unix_ms(&self) -> UnixMs {
        self.wall.load(Ordering::SeqCst)
    }

    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.steady.load(Ordering::SeqCst))
    }
}

/// The real monotonic clock, with a fixed wall time.
#[derive(Debug)]
pub struct SteadyClock(Instant);

impl Default for SteadyClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for SteadyClock {
    fn unix_ms(&self) -> UnixMs {
        START_MS
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}
