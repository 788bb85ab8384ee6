//! Delays the disk syncs of processes that run under `twinkeep-sync-delay`.
//!
//! That program is in `crates/testing/sync-delay`, and describes the control file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

/// An active delay of syncs. It ends on drop, and when this process exits in any way.
#[derive(Debug)]
pub struct SyncFault(Vec<(PathBuf, File)>);

impl SyncFault {
    /// The program that intercepts syncs.
    pub const PROGRAM: &str = crate::layout::SYNC_DELAY_PROGRAM;
    /// A delay that lasts as long as the fault.
    pub const HANG: Duration = Duration::from_millis(u64::MAX);

    /// Returns the path of the control file in a node's directory.
    pub fn control_file(folder: &Path) -> PathBuf {
        folder.join(crate::layout::SYNC_DELAY_FILE)
    }

    /// Delays every sync of the nodes with these directories.
    pub fn inject(
        folders: impl IntoIterator<Item = PathBuf>,
        delay: Duration,
    ) -> anyhow::Result<Self> {
        let lock = |folder: PathBuf| {
            let control = Self::control_file(&folder);
            let held = control.with_added_extension("held");
            fs::write(&held, "")?;
            fs::write(&control, delay.as_millis().to_string())?;
            let file = File::open(&control)?;
            file.lock()?;
            Ok((held, file))
        };
        let locked: std::io::Result<_> = folders.into_iter().map(lock).collect();
        locked.map(Self).context("cannot write a control file for delayed syncs")
    }

    /// Ends the fault, and returns how many syncs it delayed.
    pub fn lift(self) -> u64 {
        self.0.iter().map(|(held, _)| fs::metadata(held).map_or(0, |held| held.len())).sum()
    }
}
