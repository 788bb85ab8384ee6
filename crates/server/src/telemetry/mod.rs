//! The node's logs, metrics and traces.
//!
//! | file            | holds                                                      |
//! |-----------------|------------------------------------------------------------|
//! | `log.rs`        | logging to standard error                                  |
//! | `registry.rs`   | the recorder behind the `metrics` facade                   |
//! | `histogram.rs`  | a histogram with fixed buckets                             |
//! | `exposition.rs` | the Prometheus text format                                 |
//! | `scrape.rs`     | one scrape: recorded metrics plus values sampled on demand |
//! | `endpoint.rs`   | the HTTP endpoint                                          |
//! | `disk.rs`       | size and free space of the data disk                       |
//! | `traces.rs`     | span export to a collector                                 |
//! | `calls.rs`      | a span for each incoming call                              |
//!
//! Metrics and traces are exported by a dedicated thread with its own runtime, so they stay
//! available under load.

mod calls;
mod disk;
mod endpoint;
mod exposition;
mod histogram;
mod log;
mod registry;
mod scrape;
mod traces;

use std::future::pending;
use std::sync::Arc;

use anyhow::Context;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::{Builder, Runtime};

use crate::config::Config;

pub(crate) use calls::{TraceCalls, TraceStart};
pub(crate) use disk::Disk;
pub(crate) use log::log_filter;
pub(crate) use registry::Registry;
pub(crate) use scrape::Scrape;

/// The running telemetry of a node.
pub(crate) struct Telemetry {
    /// The node's metrics.
    pub(crate) scrape: Arc<Scrape>,
    traces: Option<SdkTracerProvider>,
}

impl Telemetry {
    /// Starts logging, metrics and tracing. Metric handles created before this call record nothing.
    ///
    /// # Errors
    /// When the log filter is invalid, or the metrics address cannot be bound.
    pub(crate) fn start(config: &Config) -> anyhow::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.context("cannot start telemetry's runtime")?;
        let entered = runtime.enter();
        let traces = traces::provider(config)?;
        log::start(&config.log, traces.as_ref())?;
        let scrape = Arc::new(Scrape::default());
        let listener = match config.metrics.address.as_ref().map(|address| address.socket()) {
            Some(address) => {
                scrape.record()?;
                crate::metrics::register_process_sampler(&scrape, config);
                Some(endpoint::listen(address)?)
            }
            None => None,
        };
        drop(entered);
        if listener.is_some() || traces.is_some() {
            let scrape = Arc::clone(&scrape);
            run(runtime, async move {
                match listener {
                    Some(listener) => endpoint::serve(listener, scrape).await,
                    None => pending().await,
                }
            })?;
        }
        Ok(Self { scrape, traces })
    }

    /// Flushes the queued spans, with a short timeout.
    pub(crate) fn end(&self) {
        if let Some(Err(error)) = self.traces.as_ref().map(traces::flush) {
            tracing::warn!(%error, "cannot flush the last spans");
        }
    }
}

fn run(runtime: Runtime, work: impl Future<Output = ()> + Send + 'static) -> anyhow::Result<()> {
    let thread = std::thread::Builder::new().name("telemetry".into());
    thread.spawn(move || runtime.block_on(work)).context("cannot start telemetry's thread")?;
    Ok(())
}
