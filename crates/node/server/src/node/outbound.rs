//! The node's allow-list for outbound connections.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::signal::unix::{SignalKind, signal};
use twinkeep_jobs::{Schedule, Supervisor};
use twinkeep_outbound::Guard;

use crate::config::Config;

/// Returns the allow-list, which is reloaded from the configuration file on SIGHUP.
pub(super) fn guard(config: &Config, jobs: &Supervisor) -> anyhow::Result<Arc<Guard>> {
    let guard = Arc::new(Guard::new(config.outbound.list()?));
    let (reloaded, path) = (Arc::clone(&guard), config.path.clone());
    jobs.spawn("allow-list-reload", Schedule::OnEvent, move || {
        reload_on_hangup(Arc::clone(&reloaded), path.clone())
    });
    Ok(guard)
}

async fn reload_on_hangup(guard: Arc<Guard>, path: Option<PathBuf>) {
    let (Some(path), Ok(mut hangup)) = (path, signal(SignalKind::hangup())) else { return };
    while hangup.recv().await.is_some() {
        match Config::load(&path).and_then(|config| config.outbound.list()) {
            Ok(list) => {
                tracing::info!(
                    hosts = list.rules.len(),
                    directories = list.directories.len(),
                    "the outbound allow-list was reloaded"
                );
                guard.set(list);
            }
            Err(error) => tracing::error!(
                error = format!("{error:#}"),
                "the old outbound allow-list stays in use"
            ),
        }
    }
}
