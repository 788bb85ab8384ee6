//! Disks whose syncs take virtual time.
//!
//! A log has no writer thread here. A task completes its changes after a delay.
//!
//! A snapshot is stored and installed by blocking calls, during which a paused clock cannot move.
//! So this module replaces the C library's syncs to count them, including RocksDB's, and suspends
//! the peer's call afterwards for as long as they would have taken.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::{c_int, c_long};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;
use twinkeep_storage::engine::{EngineFactory as _, RocksDb};
use twinkeep_storage::{Identity, LogDb};

thread_local! {
    /// The slow disks of this thread's test, by the node's folder.
    static DISKS: RefCell<BTreeMap<PathBuf, Disk>> = const { RefCell::new(BTreeMap::new()) };
}

struct Disk {
    sync: Duration,
    /// Each running call that sends a snapshot holds a clone.
    transfers: Arc<()>,
    /// The number of syncs during those calls, and when the last one ends.
    syncs: u32,
    busy_until: Instant,
}

/// Sets the time of each sync in a node's folder.
pub(crate) fn throttle(folder: &Path, sync: Duration) {
    let disk = Disk { sync, transfers: Arc::default(), syncs: 0, busy_until: Instant::now() };
    DISKS.with_borrow_mut(|disks| disks.insert(folder.to_owned(), disk));
}

/// Returns how many syncs have delayed the snapshots for a throttled node.
pub(crate) fn snapshot_syncs(folder: &Path) -> u32 {
    with_disk(folder, |disk| disk.syncs).unwrap()
}

fn with_disk<T>(folder: &Path, act: impl FnOnce(&mut Disk) -> T) -> Option<T> {
    DISKS.with_borrow_mut(|disks| disks.get_mut(folder).map(act))
}

/// Opens a node's log. A change waits for the sync in progress, and then for its own.
pub(crate) fn open_log(folder: &Path, identity: Identity) -> Arc<LogDb> {
    let rows = Arc::from(RocksDb.open(&folder.join("log")).unwrap());
    let queued = Arc::new(Notify::new());
    let notify = Arc::clone(&queued);
    let log = LogDb::open_on(rows, identity, Box::new(move || notify.notify_one()));
    let log = Arc::new(log.unwrap());
    let (weak, folder) = (Arc::downgrade(&log), folder.to_owned());
    tokio::spawn(async move {
        loop {
            queued.notified().await;
            let Some(log) = weak.upgrade() else { return };
            if let Some(write) = log.begin_write() {
                sleep(with_disk(&folder, |disk| disk.sync).unwrap_or_default()).await;
                write();
            }
        }
    });
    log
}

/// Serves a peer's call. A snapshot's calls wait for the syncs that they, or earlier ones, caused.
pub(crate) async fn serve(
    folder: PathBuf,
    routes: Routes,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    let is_transfer =
        ["/ListChunks", "/InstallSnapshot"].iter().any(|rpc| request.uri().path().ends_with(rpc));
    let transfer = with_disk(&folder, |disk| is_transfer.then(|| Arc::clone(&disk.transfers)));
    let mut call = pin!(routes.oneshot(request));
    let Some(_transfer) = transfer.flatten() else { return call.await };
    loop {
        until_idle(&folder).await;
        if let Poll::Ready(response) = futures::poll!(&mut call) {
            until_idle(&folder).await;
            return response;
        }
        futures::pending!();
    }
}

async fn until_idle(folder: &Path) {
    let busy_until = || with_disk(folder, |disk| disk.busy_until);
    while let Some(end) = busy_until().filter(|end| *end > Instant::now()) {
        sleep_until(end).await;
    }
}

/// Charges a sync to the disk that has the file, if that disk is receiving a snapshot. Syncs on
/// other threads, and RocksDB's of a write-ahead log, belong to work beside the snapshot.
fn charge(call: c_long, fd: c_int) {
    // A database may be closed after this thread's variables are gone.
    let _ = DISKS.try_with(|disks| {
        for (folder, disk) in disks.borrow_mut().iter_mut() {
            if Arc::strong_count(&disk.transfers) == 1 {
                continue;
            }
            let file = std::fs::read_link(format!("/proc/self/fd/{fd}")).unwrap();
            let is_wal =
                call == libc::SYS_fdatasync && file.extension().is_some_and(|end| end == "log");
            if file.starts_with(folder) && !is_wal {
                disk.syncs += 1;
                disk.busy_until = disk.busy_until.max(Instant::now()) + disk.sync;
            }
        }
    });
}

#[expect(unsafe_code, reason = "the C library's functions of these names are called by others")]
mod c_library {
    use std::ffi::{c_int, c_long};

    #[unsafe(no_mangle)]
    extern "C" fn fsync(fd: c_int) -> c_int {
        sync(libc::SYS_fsync, fd)
    }

    #[unsafe(no_mangle)]
    extern "C" fn fdatasync(fd: c_int) -> c_int {
        sync(libc::SYS_fdatasync, fd)
    }

    fn sync(call: c_long, fd: c_int) -> c_int {
        super::charge(call, fd);
        // SAFETY: both system calls take only a descriptor.
        unsafe { libc::syscall(call, c_long::from(fd)) as c_int }
    }
}
