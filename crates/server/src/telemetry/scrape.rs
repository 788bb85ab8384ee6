//! One scrape of the metrics endpoint: the recorded metrics, plus values sampled on demand.

use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use twinkeep_gateway::Readiness;

use super::exposition;
use super::registry::Registry;

type Sampler = Box<dyn Fn() + Send>;

/// The metrics and readiness of this node.
#[derive(Default)]
pub(crate) struct Scrape {
    recorded: Arc<Registry>,
    samplers: Mutex<Vec<Sampler>>,
    pub(crate) readiness: Readiness,
}

impl Scrape {
    /// Installs the registry as the global recorder. Works once per process.
    pub(super) fn record(&self) -> anyhow::Result<()> {
        metrics::set_global_recorder(Arc::clone(&self.recorded))
            .context("a metrics recorder is already installed")?;
        crate::metrics::describe_all();
        Ok(())
    }

    /// Registers a sampler, which runs on the endpoint's thread for each scrape. It writes to an
    /// empty registry, so a gauge that it does not set is not exported. A sampler must not block,
    /// and must hold only weak references, or the sampled components would never close.
    pub(crate) fn sample_with(&self, sampler: impl Fn() + Send + 'static) {
        self.samplers.lock().push(Box::new(sampler));
    }

    /// Returns all metrics in the text format.
    pub(super) fn text(&self) -> String {
        let sampled = Registry::default();
        metrics::with_local_recorder(&sampled, || {
            self.samplers.lock().iter().for_each(|sample| sample());
        });
        let mut series = self.recorded.values();
        series.extend(sampled.values());
        series.sort_by(|(a, _), (b, _)| a.cmp(b));
        exposition::text(&self.recorded.described(), series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::{counter, gauge};

    #[test]
    fn series_disappears_when_no_longer_sampled() {
        let scrape = Scrape::default();
        metrics::with_local_recorder(&*scrape.recorded, || counter!("counted_total").increment(2));
        let peers = Arc::new(Mutex::new(vec!["1", "2"]));
        let seen = Arc::clone(&peers);
        scrape.sample_with(move || {
            seen.lock().iter().for_each(|peer| gauge!("lag_entries", "peer" => *peer).set(1.0));
        });
        let both = "counted_total 2\nlag_entries{peer=\"1\"} 1\nlag_entries{peer=\"2\"} 1\n";
        assert_eq!(scrape.text(), both);
        peers.lock().pop();
        assert_eq!(scrape.text(), "counted_total 2\nlag_entries{peer=\"1\"} 1\n");
    }
}
