//! What the agent's parts have in common.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use twinkeep_pki::supplied::SuppliedCertificate;

use crate::Config;
use crate::expiry_report::Held;
use crate::metrics::Exposition;

/// A part of the agent. Its constructor binds sockets and reads files, so that mistakes fail the
/// start.
pub(crate) trait Module: Send + Sync + 'static {
    /// Runs until `stop`. An error stops the whole agent, so transient failures must be retried.
    fn run(self: Arc<Self>, _stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns why `/readyz` must fail.
    fn problem(&self) -> Option<String> {
        None
    }

    /// Writes the module's metrics, at each scrape.
    fn metrics(&self, _out: &mut Exposition) {}

    /// Returns the callers that the module has besides `[cluster]`, for the report of what expires.
    fn held(&self) -> Vec<Held> {
        Vec::new()
    }

    /// Returns the module's server certificate with its configuration key. SIGHUP reloads it.
    fn certificate(&self) -> Option<(&'static str, &SuppliedCertificate)> {
        None
    }

    /// Applies what can change without a restart, from the configuration that SIGHUP has read.
    fn reconfigure(&self, _config: &Config) {}

    /// Handles SIGHUP.
    fn reload(&self) {}
}
