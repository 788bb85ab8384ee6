//! Detects records that were removed from a log, and remembers that across restarts.
//!
//! Each gap adds a line to `NAME.gaps` next to the log's directory. The node reports a gap for as
//! long as that file exists, so an operator acknowledges gaps by deleting it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::{debug, error, warn};
use twinkeep_core::clock::Clock;
use twinkeep_core::clock::rfc3339;

use crate::directory::Directory;
use crate::frame::Head;
use crate::head_file::{Parent, Saved};
use crate::log::Identity;
use crate::pruned::Marker;

/// The list of gaps takes no further line once it has this size.
const LIST_BYTES_MAX: u64 = 64 << 10;

/// Keeps a log's head file and its list of gaps. Their errors never stop the log.
pub(crate) struct Gaps {
    parent: Parent,
    clock: Arc<dyn Clock>,
    head_file: Option<File>,
    saved: Mutex<Saved>,
    count: AtomicU64,
}

impl Gaps {
    /// Reads the files next to the log's directory. A head of another node is ignored: a recovery
    /// gives the node a new id and log, and release 0.2.0 then leaves the head file in place.
    pub(crate) fn open(
        path: &Path,
        identity: &Identity,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let parent = Parent::of(path)?;
        let (cluster, node) = (identity.cluster, identity.node);
        let is_own = |saved: &Saved| (saved.cluster, saved.node) == (cluster, node);
        let new = Saved { cluster, node, segment: 1, head: Head::START, missing: u64::MAX };
        let saved = Mutex::new(parent.saved().filter(is_own).unwrap_or(new));
        let head_file = open_or_create(&parent.directory, &parent.head_name)
            .inspect_err(|error| warn!(%error, "the audit head file cannot be opened"))
            .ok();
        let count = AtomicU64::new(parent.directory.read(&parent.gaps_name).is_ok().into());
        Ok(Self { parent, clock, head_file, saved, count })
    }

    /// Returns the last known end of the log.
    pub(crate) fn saved(&self) -> Saved {
        *self.saved.lock()
    }

    /// Returns the number of gaps found in this run, plus one if earlier ones are still listed.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Saves a head that is synced. Does not wait for the disk.
    pub(crate) fn save_head(&self, segment: u64, head: Head) {
        let mut saved = self.saved.lock();
        (saved.segment, saved.head) = (segment, head);
        self.write(*saved);
    }

    fn write(&self, saved: Saved) {
        if let Some(file) = &self.head_file
            && let Err(error) = file.write_all_at(&saved.to_bytes(), 0)
        {
            debug!(%error, "the audit head file cannot be written");
        }
    }

    /// Syncs the head file, so that a power cut leaves at least the present head.
    pub(crate) fn sync_head(&self) {
        if let Some(file) = &self.head_file
            && let Err(error) = file.sync_data().and_then(|()| self.parent.directory.sync())
        {
            warn!(%error, "the audit head file cannot be synced");
        }
    }

    /// Reports closed segments that have disappeared since the last check. Must not run while
    /// retention deletes or compresses segments.
    pub(crate) fn check_closed_segments(&self, directory: &Directory) {
        // Read before the listing, which may omit segments that are created meanwhile.
        let Saved { segment, missing: before, .. } = self.saved();
        let missing = match count_missing(directory, segment) {
            Ok(missing) => missing,
            Err(error) => {
                debug!(%error, "the audit segments cannot be counted");
                return;
            }
        };
        if missing > before {
            self.report(&format!("audit segments are missing: {missing} in total"));
        }
        if missing != before {
            let mut saved = self.saved.lock();
            saved.missing = missing;
            self.write(*saved);
        }
    }

    /// Logs a gap and adds it to the list. Waits for the disk.
    pub(crate) fn report(&self, gap: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        error!(gap, "the audit log has a gap; run `twinkeep audit verify`");
        if let Err(error) = self.append(gap) {
            warn!(%error, "the list of audit gaps cannot be written");
        }
    }

    fn append(&self, gap: &str) -> io::Result<()> {
        let file = open_or_create(&self.parent.directory, &self.parent.gaps_name)?;
        let end = file.metadata()?.len();
        if end < LIST_BYTES_MAX {
            let time = rfc3339(self.clock.unix_ms().saturating_mul(1_000_000));
            file.write_all_at(format!("{time} {gap}\n").as_bytes(), end)?;
        }
        file.sync_data()?;
        self.parent.directory.sync()
    }
}

fn open_or_create(directory: &Directory, name: &str) -> io::Result<File> {
    match directory.write(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => directory.create(name),
        file => file,
    }
}

/// Counts the segments before `open` that are gone without having been pruned. Pruning does not
/// change the count, because its marker lists the segments that were already missing.
fn count_missing(directory: &Directory, open: u64) -> io::Result<u64> {
    let (pruned, earlier) = match Marker::read(directory) {
        Ok(Some((marker, _))) => (marker.last_segment, marker.missing),
        Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
        Ok(None) | Err(_) => (0, Vec::new()),
    };
    let expected = pruned.saturating_add(1)..open;
    let segments = directory.list()?.segments;
    let present = segments.iter().filter(|number| expected.contains(*number)).count() as u64;
    let missing = open.saturating_sub(expected.start).saturating_sub(present);
    let sizes = earlier.iter().map(|(from, to)| to.saturating_sub(*from).saturating_add(1));
    Ok(sizes.fold(missing, u64::saturating_add))
}

#[cfg(test)]
mod tests;
