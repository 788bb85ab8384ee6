//! Notices when another program deletes files of the log, the state or a snapshot. Writes to an
//! open file still succeed then, and only the next start would fail.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;

use super::assembly::Assembly;

const INTERVAL: Duration = Duration::from_secs(1);

/// Checks at intervals, until a file is lost for good.
pub(super) async fn detected(assembly: &Assembly) -> anyhow::Error {
    // A simulation has no files.
    if !assembly.host.has_threads() {
        return std::future::pending().await;
    }
    loop {
        sleep(INTERVAL).await;
        if let Err(error) = check(assembly).await {
            return error;
        }
    }
}

/// Saves what can be saved from memory. Fails if the node could not start again.
pub(super) async fn check(assembly: &Assembly) -> anyhow::Result<()> {
    if !assembly.host.has_threads() {
        return Ok(());
    }
    let (log, snapshots) = (assembly.log.upgrade(), assembly.snapshots.upgrade());
    let state = Arc::clone(&assembly.state);
    let check = move || -> anyhow::Result<()> {
        log.map_or(Ok(()), |log| log.check_files()).context("the log has lost a file")?;
        state.check_files().context("the state has lost a file")?;
        if let Some(snapshots) = snapshots {
            snapshots.check_files();
        }
        Ok(())
    };
    tokio::task::spawn_blocking(check).await?
}
