//! Counting answers, alike for each way to the token.

use std::ops::Range;
use std::time::{Duration, Instant};

use futures::future::try_join_all;

/// As many as one stream holds.
const IN_FLIGHT: usize = 256;
/// Calls before this are not counted: threads start, sessions open, queues fill.
const WARM_UP: Duration = Duration::from_millis(50);

/// The time of one way, in which its answers are counted.
pub(super) struct Turn(Range<Instant>);

impl Turn {
    pub(super) fn after_warm_up(time: Duration) -> Self {
        let start = Instant::now() + WARM_UP;
        Self(start..start + time)
    }

    pub(super) fn goes_on(&self) -> bool {
        Instant::now() < self.0.end
    }

    /// Tells whether an answer that has just come is counted.
    pub(super) fn counts(&self) -> bool {
        self.0.contains(&Instant::now())
    }
}

/// Returns the answers a second that [`IN_FLIGHT`] callers get.
pub(super) async fn rate(
    time: Duration,
    call: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let turn = Turn::after_warm_up(time);
    let caller = async |_| {
        let mut done = 0.0;
        while turn.goes_on() {
            call().await?;
            done += f64::from(turn.counts());
        }
        anyhow::Ok(done)
    };
    Ok(try_join_all((0..IN_FLIGHT).map(caller)).await?.iter().sum::<f64>() / time.as_secs_f64())
}
