//! Logging to standard error.

use std::sync::Once;

use anyhow::Context;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Subscriber;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use super::relay::Output;
use super::traces;
use crate::config::{LogConfig, LogFormat};

/// Sets up logging. Panics are logged with only their location, because a panic message may contain
/// the values that an assertion compared.
pub(super) fn start(config: &LogConfig, traces: Option<&SdkTracerProvider>) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(with_api_crates(&config.filter))
        .with_context(|| format!("log.filter `{}` is not a valid filter", config.filter))?;
    match traces {
        // With one global filter, disabled events cost nothing.
        None => tracing_subscriber::registry().with(filter).with(log_layer(config)).init(),
        Some(traces) => {
            let log_layer = log_layer(config).with_filter(filter);
            tracing_subscriber::registry().with(log_layer).with(traces::layer(traces)).init();
        }
    }
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            let place = panic.location().map(ToString::to_string).unwrap_or_default();
            tracing::error!(place, "a task panicked");
        }));
    });
    Ok(())
}

fn log_layer<S>(config: &LogConfig) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let log_layer = tracing_subscriber::fmt::layer().with_writer(|| Output);
    match config.format {
        LogFormat::Text => log_layer.with_ansi(false).boxed(),
        LogFormat::Json => log_layer.json().boxed(),
    }
}

/// Applies a level for `twinkeep_api` to all crates that serve calls. They shared that target up to
/// release 0.3.0. The additions come first, so that a directive for one of them wins.
fn with_api_crates(filter: &str) -> String {
    let levels = filter.split(',').filter_map(|directive| directive.strip_prefix("twinkeep_api"));
    let added =
        levels.filter(|level| level.is_empty() || level.starts_with('=')).flat_map(|level| {
            ["pipeline", "grpc", "jobs"].map(|name| format!("twinkeep_{name}{level},"))
        });
    added.chain([filter.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn level_of_the_api_also_selects_calls_and_jobs() {
        let filter = with_api_crates("info,twinkeep_api=debug,twinkeep_jobs=warn");
        let subscriber = tracing_subscriber::registry().with(EnvFilter::new(filter));
        tracing::subscriber::with_default(subscriber, || {
            assert!(enabled!(target: "twinkeep_pipeline::steps::audit", Level::DEBUG));
            assert!(!enabled!(target: "twinkeep_jobs::scheduler", Level::INFO));
            assert!(!enabled!(target: "twinkeep_raft", Level::DEBUG));
        });
    }
}
