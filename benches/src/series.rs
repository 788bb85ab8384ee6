//! One figure for each round of a comparison.
//!
//! Arithmetic works round by round, so a ratio compares measurements that are close in time, and a
//! change in the machine's speed cancels out.

use std::ops::{Add, Div, Mul};

use twinkeep_report::Value;

use crate::load::sample::median;

/// Most rounds. The range of seven contains the true median 98 times in 100.
pub(crate) const ROUNDS_MAX: usize = 7;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Series {
    values: [f64; ROUNDS_MAX],
    len: usize,
}

impl Series {
    pub(crate) fn median(self) -> f64 {
        median(self.rounds().collect())
    }

    /// Returns the rate of doing this and then `other`, each at its own rate.
    pub(crate) fn then(self, other: Self) -> Self {
        self * other / (self + other)
    }

    fn rounds(self) -> impl Iterator<Item = f64> {
        self.values.into_iter().take(self.len)
    }

    fn zip(self, other: Self, combine: fn(f64, f64) -> f64) -> Self {
        self.rounds().zip(other.rounds()).map(|(own, other)| combine(own, other)).collect()
    }
}

impl FromIterator<f64> for Series {
    fn from_iter<I: IntoIterator<Item = f64>>(rounds: I) -> Self {
        let mut series = Self { values: [f64::NAN; ROUNDS_MAX], len: 0 };
        for value in rounds {
            series.values[series.len] = value;
            series.len += 1;
        }
        series
    }
}

impl From<Series> for Value {
    fn from(series: Series) -> Self {
        let range = [f64::min, f64::max].map(|pick| series.rounds().fold(f64::NAN, pick));
        Self { median: series.median(), range: (series.len > 1).then_some(range) }
    }
}

macro_rules! arithmetic {
    ($($trait:ident $method:ident)*) => {$(
        impl $trait for Series {
            type Output = Self;

            fn $method(self, other: Self) -> Self {
                self.zip(other, <f64 as $trait>::$method)
            }
        }

        impl $trait<f64> for Series {
            type Output = Self;

            fn $method(self, other: f64) -> Self {
                self.rounds().map(|own| own.$method(other)).collect()
            }
        }
    )*};
}

arithmetic!(Add add Mul mul Div div);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_taken_per_round_so_that_drift_cancels() {
        let ours = Series::from_iter([10.0, 21.0, 38.0]);
        let baseline = Series::from_iter([20.0, 40.0, 80.0]);
        let Value { median, range } = (ours / baseline).into();
        assert_eq!((median, range), (0.5, Some([0.475, 0.525])));
        assert_eq!(baseline.then(baseline).median(), 20.0);
        assert_eq!(Value::from(Series::from_iter([1.0])).range, None);
    }
}
