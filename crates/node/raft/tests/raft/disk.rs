//! Real databases on a paused clock.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::{Weak, mpsc};
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::sleep;
use twinkeep_storage::LogDb;
use twinkeep_storage::log::Done;

/// Longest sync of a log, in virtual time.
const SYNC_MAX: Duration = Duration::from_millis(5);
const MEMORY_FOLDER: &str = "/dev/shm";
/// Free space for several clusters. RocksDB preallocates its write-ahead logs.
const MEMORY_BYTES_MIN: u64 = 2 << 30;

thread_local! {
    static FOLDERS: RefCell<Vec<TempDir>> = const { RefCell::new(Vec::new()) };
}

/// Creates a folder, in memory if there is room, where syncs are faster. The folder is removed when
/// the test's thread exits, after the runtime has dropped the tasks that hold databases.
pub(crate) fn folder() -> PathBuf {
    let free_bytes = rustix::fs::statvfs(MEMORY_FOLDER).map(|fs| fs.f_bavail * fs.f_frsize);
    let has_room = free_bytes.is_ok_and(|bytes| bytes >= MEMORY_BYTES_MIN);
    let folder = if has_room { TempDir::new_in(MEMORY_FOLDER) } else { TempDir::new() }.unwrap();
    let path = folder.path().to_owned();
    FOLDERS.with_borrow_mut(|folders| folders.push(folder));
    path
}

/// Keeps the clock within [`SYNC_MAX`] of a log's writer thread, until the log is closed.
///
/// A paused clock jumps to the next timer whenever all tasks wait, even if they wait for another
/// thread. This task therefore blocks the runtime until the writer has completed its queue.
pub(crate) async fn pace_clock(log: Weak<LogDb>) {
    loop {
        sleep(SYNC_MAX).await;
        let Some(log) = log.upgrade() else { return };
        let (sender, synced) = mpsc::channel();
        // Changes complete in order, so this empty change completes last.
        let done: Done = Box::new(move |result| sender.send(result).unwrap());
        log.save_notes_then(Vec::new(), done).unwrap();
        synced.recv().unwrap().unwrap();
    }
}
