//! The Twinkeep cluster node, and the offline commands that work on a node's files.
//!
//! `twinkeepd` calls [`main`]. Simulations run the same node through [`run_on`], with their own
//! [`Host`].

// First, so that its macros apply to the other modules.
#[macro_use]
mod output;

mod admin;
mod clock;
mod config;
mod host;
mod identity;
mod incarnations;
mod lookup;
mod metrics;
mod node;
mod offline;
mod ports;
mod program;
mod resource_limits;
mod telemetry;

use std::path::Path;
use std::sync::Arc;

pub use crate::host::{Host, LaneServer};
pub use crate::program::main;

/// Runs a node from a configuration file on `host`, in the caller's runtime, until shutdown. The
/// caller collects metrics, traces and logs.
///
/// # Errors
/// When the node cannot start, or hits a fatal error.
pub async fn run_on(host: Arc<dyn Host>, config: &Path) -> anyhow::Result<()> {
    let config = config::Config::load(config)?;
    config.resolve()?;
    node::run(config, &host, &telemetry::Scrape::default()).await
}
