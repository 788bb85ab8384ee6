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
    let filter = EnvFilter::try_new(&config.filter)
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
