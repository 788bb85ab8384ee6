//! Non-cryptographic jitter, which spreads the load of many clients over time.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Returns a random duration between half of `time` and `time`, so that clients do not retry
/// together.
pub(crate) fn jitter(time: Duration) -> Duration {
    between(time / 2, time)
}

/// Returns a random duration from `least` to `most`.
pub(crate) fn between(least: Duration, most: Duration) -> Duration {
    let random = RandomState::new().hash_one(most) % 512;
    least + (most - least) * u32::try_from(random).expect("less than 512") / 511
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_between_half_and_all() {
        let all = Duration::from_millis(100);
        let samples: Vec<_> = (0..1000).map(|_| jitter(all)).collect();
        assert!(samples.iter().all(|time| (all / 2..=all).contains(time)));
        assert!(samples.iter().any(|time| *time < all * 6 / 10));
        assert!(samples.iter().any(|time| *time > all * 9 / 10));
    }
}
