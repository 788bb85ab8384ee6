//! The charts of recent calls.

use twinkeep_client::v1;

use crate::view::{Block, Card, Chart, Series};

const INTERVALS: usize = 60;
const INTERVAL_S: f64 = 10.0;

/// One interval, summed over the nodes.
#[derive(Default, Clone)]
struct Total {
    latency: [f64; 32],
    failed: f64,
}

impl Total {
    fn calls(&self) -> f64 {
        self.latency.iter().sum()
    }

    /// Interpolates within a bucket, as Prometheus does.
    fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = self.calls() * quantile;
        for (power, count) in (0..).zip(self.latency) {
            if count > 0.0 && rank <= count {
                return Some(2_f64.powi(power - 1) * (1.0 + rank / count) / 1000.0);
            }
            rank -= count;
        }
        None
    }
}

fn totals(traffic: &[Vec<v1::TrafficInterval>]) -> Vec<Total> {
    let mut totals = vec![Total::default(); INTERVALS];
    for node in traffic {
        for (total, interval) in totals.iter_mut().zip(node) {
            total.failed += f64::from(interval.failed);
            total
                .latency
                .iter_mut()
                .zip(&interval.latency_counts)
                .for_each(|(sum, count)| *sum += f64::from(*count));
        }
    }
    totals
}

pub(super) fn charts(traffic: &[Vec<v1::TrafficInterval>]) -> [Card; 2] {
    let totals = totals(traffic);
    let series =
        |label, value: fn(&Total) -> Option<f64>| Series(label, totals.iter().map(value).collect());
    let rate = [
        series(t!("overview-all"), |one| Some(one.calls() / INTERVAL_S)),
        series(t!("overview-failed"), |one| Some(one.failed / INTERVAL_S)),
    ];
    let latency = [
        series(t!("overview-median"), |one| one.quantile_ms(0.5)),
        series("p99", |one| one.quantile_ms(0.99)),
    ];
    [
        Card::new(t!("overview-rate"), [Block::Chart(Chart::new("/s", &rate))]).half(),
        Card::new(t!("overview-latency"), [Block::Chart(Chart::new(" ms", &latency))]).half(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_all_nodes() {
        let node = |bucket, calls| {
            let latency_counts = [vec![0; bucket], vec![calls]].concat();
            vec![v1::TrafficInterval { latency_counts, failed: 1 }]
        };
        let totals = totals(&[node(7, 50), node(11, 50)]);
        assert_eq!((totals[0].calls(), totals[0].failed), (100.0, 2.0));
        assert_eq!(
            [0.25, 0.75].map(|rank| totals[0].quantile_ms(rank)),
            [Some(0.096), Some(1.536)]
        );
        assert_eq!(totals[1].quantile_ms(0.5), None);
    }
}
