//! Logging to standard error.

use std::sync::Once;

use anyhow::Context;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Dispatch, Level};
use tracing_subscriber::filter::{FilterExt as _, filter_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry};
use twinkeep_core::logging::may_log;
use twinkeep_log::Output;

use super::traces;
use crate::config::{LogConfig, LogFormat};

/// Sets up logging. Panics are logged with only their location, because a panic message may contain
/// the values that an assertion compared.
pub(super) fn start(config: &LogConfig, traces: Option<&SdkTracerProvider>) -> anyhow::Result<()> {
    subscriber(log_filter(config)?, log_layer(config), traces).init();
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            let place = panic.location().map(ToString::to_string).unwrap_or_default();
            tracing::error!(place, "a task panicked");
        }));
    });
    Ok(())
}

/// Parses `log.filter`.
pub(crate) fn log_filter(config: &LogConfig) -> anyhow::Result<EnvFilter> {
    EnvFilter::try_new(&config.filter)
        .with_context(|| format!("log.filter `{}` is not a valid filter", config.filter))
}

fn subscriber(
    filter: EnvFilter,
    log: impl Layer<Registry> + Send + Sync,
    traces: Option<&SdkTracerProvider>,
) -> Dispatch {
    let safe = filter_fn(|event| may_log(event.target(), *event.level() > Level::INFO));
    match traces {
        // With global filters, disabled events cost nothing.
        None => Registry::default().with(log).with(filter).with(safe).into(),
        Some(traces) => {
            // Without a hint here, the other filter's hint would be lost too.
            let log = log.with_filter(filter.and(safe.with_max_level_hint(Level::TRACE)));
            Registry::default().with(log).with(traces::layer(traces)).into()
        }
    }
}

fn log_layer(config: &LogConfig) -> Box<dyn Layer<Registry> + Send + Sync> {
    let log_layer = tracing_subscriber::fmt::layer().with_writer(|| Output);
    match config.format {
        LogFormat::Text => log_layer.with_ansi(false).boxed(),
        LogFormat::Json => log_layer.json().boxed(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_filter_enables_the_events_that_can_hold_secrets() {
        for traces in [None, Some(&SdkTracerProvider::builder().build())] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let log = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap());
            let filter = EnvFilter::new("trace,tokio_postgres::simple_query=trace");
            tracing::dispatcher::with_default(&subscriber(filter, log, traces), || {
                tracing::debug!(target: "tokio_postgres::simple_query", "hidden");
                tracing::info!(target: "tokio_postgres::connection", "hidden");
                tracing::trace!(target: "aws_sigv4::http_request::sign", "hidden");
                let _span = tracing::trace_span!(target: "h2::codec", "hidden").entered();
                tracing::info!(target: "object_store", "shown");
                tracing::debug!(target: "openraft::core", "shown");
                tracing::trace!("shown");
            });
            let text = std::fs::read_to_string(file.path()).unwrap();
            assert_eq!(["hidden", "shown"].map(|word| text.matches(word).count()), [0, 3]);
        }
    }
}
