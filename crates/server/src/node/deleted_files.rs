//! Notices when another program deletes files of the log, the state or a snapshot. Writes to an
//! open file still succeed then, and only the next start would fail.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{sleep, timeout};

use super::assembly::Assembly;

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a check is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a shutdown waits for the replacement of a snapshot, and then for its last check.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(10);

/// Checks at intervals, until a file is permanently lost.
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

/// Gives the node time to replace a snapshot that has lost a file. A sealed node cannot sign one,
/// and the previous release does not start without one after a rollback.
pub(super) async fn before_sealing(assembly: &Assembly) {
    let replaced = async {
        while matches!(check(assembly).await, Ok(false)) {
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(SHUTDOWN_WAIT_MAX, replaced).await.ok();
}

/// Fails if the node could not start again.
pub(super) async fn before_exit(assembly: &Assembly) -> anyhow::Result<()> {
    let checked = timeout(SHUTDOWN_WAIT_MAX, check(assembly)).await;
    checked.context("the data folder does not respond; check its disk")?.map(drop)
}

/// Saves what can be saved from memory, and returns whether the node has a snapshot of its
/// purged entries. Fails if a file is permanently lost.
async fn check(assembly: &Assembly) -> anyhow::Result<bool> {
    if !assembly.host.has_threads() {
        return Ok(true);
    }
    if let Ok(has_snapshot) = check_once(assembly).await {
        return Ok(has_snapshot);
    }
    // On some file systems, a file is briefly missing while a rename replaces it.
    sleep(RETRY_INTERVAL).await;
    check_once(assembly).await
}

async fn check_once(assembly: &Assembly) -> anyhow::Result<bool> {
    let (log, snapshots) = (assembly.log.upgrade(), assembly.snapshots.upgrade());
    let state = Arc::clone(&assembly.state);
    let check = move || -> anyhow::Result<bool> {
        let purged = log.as_ref().and_then(|log| log.purged()).map(|(index, _)| index);
        log.map_or(Ok(()), |log| log.check_files()).context("the log has lost a file")?;
        state.check_files().context("the state has lost a file")?;
        Ok(snapshots.is_none_or(|snapshots| snapshots.check_files(purged)))
    };
    tokio::task::spawn_blocking(check).await?
}
