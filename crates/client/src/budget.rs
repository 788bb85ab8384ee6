//! The retry budget: a token bucket (gRFC A6, "throttling").
//!
//! Each retry or hedge costs a token, and each success refunds a tenth of one. The bucket is large
//! enough for a zone failure, which breaks hundreds of calls at once: it covers five nodes' full
//! streams, with some to spare. A service that keeps failing receives at most 10% extra load.

use std::sync::atomic::{AtomicI64, Ordering};

/// The initial and maximum balance, in tenths of a token.
const FULL: i64 = 10 * 1500;
/// The cost of a retry or hedge, in tenths of a token.
const COST: i64 = 10;

#[derive(Debug)]
pub(crate) struct Budget(AtomicI64);

impl Budget {
    pub(crate) fn full() -> Self {
        Self(AtomicI64::new(FULL))
    }

    /// Takes the token for a retry or hedge; `false` if none is left.
    pub(crate) fn spend(&self) -> bool {
        let spend = |left: i64| (left >= COST).then(|| left - COST);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }

    /// Returns the number of whole tokens left.
    pub(crate) fn left(&self) -> u64 {
        u64::try_from(self.0.load(Ordering::Relaxed) / COST).unwrap_or(0)
    }

    /// Refunds a tenth of a token after a success.
    pub(crate) fn refund(&self) {
        let refund = |left: i64| (left < FULL).then(|| left + 1);
        // `Err` means that the bucket is full.
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, refund).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_1500_and_ten_successes_refund_one_token() {
        let budget = Budget::full();
        budget.refund();
        assert_eq!(budget.left(), 1500);
        assert_eq!((0..2000).filter(|_| budget.spend()).count(), 1500);
        (0..9).for_each(|_| budget.refund());
        assert!(!budget.spend());
        budget.refund();
        assert!(budget.spend());
        assert!(!budget.spend());
    }
}
