//! Notices when another program deletes files of the log, the state or a snapshot. Writes to an
//! open file still succeed then, and only the next start would fail.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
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
    let mut had_snapshot = true;
    loop {
        sleep(INTERVAL).await;
        let has_snapshot = match check(assembly).await {
            Ok(has_snapshot) => has_snapshot,
            Err(error) => return error,
        };
        if had_snapshot && !has_snapshot {
            tracing::warn!(
                "this node cannot start again until it has stored a new snapshot: do not restart \
                 it before that, and unseal it if it is sealed"
            );
        }
        had_snapshot = has_snapshot;
    }
}

/// Gives the node time to replace a snapshot that has lost a file. A sealed node cannot sign one.
pub(super) async fn before_sealing(assembly: &Assembly) {
    let replaced = async {
        while matches!(check(assembly).await, Ok(false)) {
            sleep(RETRY_INTERVAL).await;
        }
    };
    // `before_exit` reports what is still missing.
    timeout(SHUTDOWN_WAIT_MAX, replaced).await.ok();
}

/// Fails if the node could not start again.
pub(super) async fn before_exit(assembly: &Assembly) -> anyhow::Result<()> {
    let checked = timeout(SHUTDOWN_WAIT_MAX, check(assembly)).await;
    let has_snapshot = checked.context("the data folder does not respond; check its disk")??;
    ensure!(
        has_snapshot,
        "a snapshot has lost a file and was not replaced, so this node cannot start again: put \
         back the file that the log names, heal the node, or restore a single node from a backup"
    );
    Ok(())
}

/// Saves what can be saved from memory, and returns whether the node has the snapshot that its
/// next start needs. Fails if a file is permanently lost.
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
