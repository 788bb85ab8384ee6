//! What the agent's parts have in common.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::metrics::Exposition;

/// A part of the agent. Its constructor binds sockets and reads files, so that mistakes fail the
/// start.
pub(crate) trait Module: Send + Sync + 'static {
    /// Runs until `stop`. An error stops the whole agent, so transient failures must be retried.
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>>;

    /// Returns why `/readyz` must fail.
    fn problem(&self) -> Option<String> {
        None
    }

    /// Writes the module's metrics, at each scrape.
    fn metrics(&self, _out: &mut Exposition) {}

    /// Handles SIGHUP.
    fn reload(&self) {}
}
