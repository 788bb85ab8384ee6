//! Waiting, independent of the machine's speed.
//!
//! A test that involves a timer or a deadline has `#[tokio::test(start_paused = true)]`. The paused
//! clock jumps to the next timer whenever all tasks are idle, and so also while they wait for a
//! socket or a thread. [`TestNode`](crate::node::TestNode) allows for that. A test with its own
//! sockets uses [`freeze_clock`] or the real clock.

use std::fmt::Debug;
use std::sync::mpsc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::node::LONG_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Tells whether the test's clock is paused.
pub(crate) fn is_paused() -> bool {
    let before = Instant::now();
    std::thread::sleep(Duration::from_micros(1));
    Instant::now() == before
}

/// Keeps a paused clock from jumping until it is dropped.
#[must_use]
pub(crate) struct ClockHold {
    _release: mpsc::Sender<()>,
}

impl ClockHold {
    pub(crate) fn new() -> Self {
        let (release, released) = mpsc::channel();
        // Tokio does not advance the clock while a blocking task runs.
        spawn_blocking(move || released.recv());
        Self { _release: release }
    }
}

/// Stops the real clock, so that no timer fires. Start the node first.
pub(crate) fn freeze_clock() -> ClockHold {
    tokio::time::pause();
    ClockHold::new()
}

/// Waits until a value is as wanted, and returns it.
pub(crate) async fn until_value<T: Debug>(
    read: impl Fn() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let value = read();
        if is_wanted(&value) {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out; last seen: {value:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a condition holds.
pub(crate) async fn until(holds: impl Fn() -> bool) {
    until_value(holds, |held| *held).await;
}

/// Asserts that a call is still waiting after `time` on the paused clock.
pub(crate) async fn assert_waits(call: &mut (impl Future + Unpin), time: Duration) {
    assert!(is_paused(), "on the real clock, the call may just be slow");
    assert!(timeout(time, call).await.is_err(), "the call did not wait for {time:?}");
}
