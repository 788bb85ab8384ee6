//! The round-trip time of a link, without the delays of connecting and of a busy start.

use std::time::Duration;

/// About four seconds of `Hello` calls between voters.
const SAMPLES: usize = 8;

/// The latest samples of one link.
#[derive(Debug, Default)]
pub(super) struct RoundTrips([Duration; SAMPLES]);

impl RoundTrips {
    /// Adds a sample, and returns the shortest: zero until there are enough samples.
    pub(super) fn add(&mut self, sample: Duration) -> Duration {
        self.0.rotate_right(1);
        self.0[0] = sample;
        self.0.into_iter().fold(sample, Duration::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_slow_only_if_all_of_its_latest_samples_are() {
        let (fast, slow) = (Duration::from_millis(1), Duration::from_millis(46));
        let mut link = RoundTrips::default();
        assert!((1..SAMPLES).all(|_| link.add(slow).is_zero()));
        assert_eq!(link.add(fast), fast);
        assert!((1..SAMPLES).all(|_| link.add(slow) == fast));
        assert_eq!(link.add(slow), slow);
    }
}
