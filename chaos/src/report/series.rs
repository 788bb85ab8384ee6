//! Calls counted by slices of time.

use std::ops::Range;

use crate::history::{Call, History, Micros, SECOND};

/// The calls of a time range, in slices of equal length.
pub(super) struct Series {
    slice: Micros,
    pub(super) slices: Vec<Slice>,
}

/// The calls that were sent within one slice.
#[derive(Clone, Default)]
pub(super) struct Slice {
    pub(super) answered: u32,
    pub(super) failed: u32,
    /// The highest latency.
    pub(super) longest: Micros,
}

impl Series {
    pub(super) fn of(
        history: &History,
        time: &Range<Micros>,
        slices: usize,
        counts: impl Fn(&Call) -> bool,
    ) -> Self {
        let slice = (time.end - time.start).div_ceil(slices as u64).max(1);
        let mut slices = vec![Slice::default(); slices];
        for call in history.calls.iter().filter(|call| time.contains(&call.sent) && counts(call)) {
            let own = &mut slices[((call.sent - time.start) / slice) as usize];
            if call.outcome.is_failure() {
                own.failed += 1;
            } else {
                own.answered += 1;
                own.longest = own.longest.max(call.returned - call.sent);
            }
        }
        Self { slice, slices }
    }

    /// Returns a count of each slice as a rate per second.
    pub(super) fn rates(&self, count: impl Fn(&Slice) -> u32) -> Vec<f64> {
        self.slices
            .iter()
            .map(|slice| f64::from(count(slice)) * SECOND as f64 / self.slice as f64)
            .collect()
    }
}
