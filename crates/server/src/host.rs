//! The node's interface to its machine: clocks, stores, threads and signals.
//!
//! `twinkeepd` runs on [`System`]. Simulations run the same node on their own [`Host`], and replace
//! the process's [network](twinkeep_net::transport). Keys, certificates and the admin socket are
//! real files in both cases.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::signal::unix::SignalKind;
use twinkeep_core::clock::Clock;
use twinkeep_storage::{Identity, LogDb, StateDb, log, state};
use twinkeep_sysmem::signal::Signals;

use crate::clock::{SystemClock, boot_id};
use crate::node::caller_threads;

/// Serves one lane (one thread's share of the client connections) until shutdown. Must be called on
/// the runtime that will run the lane.
pub type LaneServer = Box<dyn FnOnce() -> BoxFuture<'static, anyhow::Result<()>> + Send>;

/// The machine that a node runs on. Each `open_*` method is called once per node start, on the
/// node's runtime.
#[tonic::async_trait]
pub trait Host: Send + Sync {
    /// Returns the machine's clocks.
    fn clock(&self) -> Arc<dyn Clock>;

    /// Returns the id of the boot that [`Clock::elapsed`] counts from.
    ///
    /// # Errors
    /// When the machine provides no boot id.
    fn boot_id(&self) -> io::Result<[u8; 16]>;

    /// Opens the Raft log, and ensures that its queued writes are processed.
    ///
    /// # Errors
    /// As [`LogDb::open`].
    fn open_log(&self, folder: &Path, owner: Identity) -> Result<Arc<LogDb>, log::OpenError>;

    /// Opens the replicated state.
    ///
    /// # Errors
    /// As [`StateDb::open`].
    fn open_state(&self, folder: &Path, owner: Identity) -> Result<StateDb, state::OpenError>;

    /// Opens the audit log, and ensures that its queued writes are processed.
    ///
    /// # Errors
    /// As [`twinkeep_audit::Log::open`].
    fn open_audit(
        &self,
        folder: &Path,
        owner: twinkeep_audit::Identity,
        options: &twinkeep_audit::Options,
    ) -> Result<Arc<twinkeep_audit::Log>, twinkeep_audit::OpenError>;

    /// Tells whether the node may start its own threads. Without threads, the node neither delivers
    /// nor prunes its audit log, keeps no snapshots, and runs lists on their callers' lanes.
    fn has_threads(&self) -> bool {
        true
    }

    /// Runs the lanes concurrently, until all have finished or one fails.
    async fn serve_callers(&self, lanes: Vec<LaneServer>) -> anyhow::Result<()>;

    /// Waits for the request to shut down gracefully.
    async fn shutdown_signal(&self);
}

/// The operating system, with RocksDB.
pub(crate) struct System;

#[tonic::async_trait]
impl Host for System {
    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(SystemClock)
    }

    fn boot_id(&self) -> io::Result<[u8; 16]> {
        boot_id()
    }

    fn open_log(&self, folder: &Path, owner: Identity) -> Result<Arc<LogDb>, log::OpenError> {
        LogDb::open(folder, owner).map(Arc::new)
    }

    fn open_state(&self, folder: &Path, owner: Identity) -> Result<StateDb, state::OpenError> {
        StateDb::open(folder, owner)
    }

    fn open_audit(
        &self,
        folder: &Path,
        owner: twinkeep_audit::Identity,
        options: &twinkeep_audit::Options,
    ) -> Result<Arc<twinkeep_audit::Log>, twinkeep_audit::OpenError> {
        twinkeep_audit::Log::open(folder, owner, options, self.clock()).map(Arc::new)
    }

    async fn serve_callers(&self, lanes: Vec<LaneServer>) -> anyhow::Result<()> {
        caller_threads::run(lanes).await
    }

    /// Waits for SIGTERM or SIGINT.
    async fn shutdown_signal(&self) {
        Signals::unless_ignored(&[SignalKind::terminate(), SignalKind::interrupt()]).next().await;
    }
}
