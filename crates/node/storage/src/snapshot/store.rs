//! The folder with the snapshots of a node.
//!
//! `<last entry>-<tag>/` is a complete snapshot, and `work-<n>/` is a snapshot that is being built
//! or received. Work folders left by a crash are deleted at the next start.
//! `work-inbox-<peer>/` has the chunks of an unfinished transfer, which survive a restart.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use twinkeep_core::id::ClusterId;

use super::manifest::{InvalidManifest, Manifest, Signed};
use super::{MANIFEST_FILE, Snapshot, SnapshotError};
use crate::disk::{self, IoContext};

/// Number of snapshots that are retained: the newest, and the previous one in case the newest is
/// found invalid at startup.
pub const KEPT: usize = 2;

const WORK_PREFIX: &str = "work-";

/// The snapshots of a node.
pub struct SnapshotStore {
    root: PathBuf,
    cluster: ClusterId,
    /// Sorted by last index.
    kept: Mutex<Vec<Arc<Snapshot>>>,
    next_work_number: AtomicU64,
    /// See [`Self::lost_index`].
    lost: Mutex<Option<u64>>,
    /// The folders of damaged snapshots, until [`Self::check_files`] deletes them. Locked after
    /// `kept`.
    damaged: Mutex<Vec<PathBuf>>,
}

impl SnapshotStore {
    /// Opens or creates the folder. Deletes unfinished work. Skips, with a warning, snapshots that
    /// are torn or belong to another cluster.
    ///
    /// # Errors
    /// [`SnapshotError::Disk`] when the folder cannot be read.
    pub fn open(root: &Path, cluster: ClusterId) -> Result<Self, SnapshotError> {
        disk::create_dir(root)?;
        let (mut kept, mut damaged) = (Vec::new(), Vec::new());
        for name in disk::names(root)? {
            let folder = root.join(&name);
            if name.starts_with(super::inbox::PREFIX) {
                continue;
            }
            if name.starts_with(WORK_PREFIX) {
                fs::remove_dir_all(&folder).at("remove", &folder)?;
                continue;
            }
            match load(&folder, cluster) {
                Ok(snapshot) => kept.push(Arc::new(snapshot)),
                Err(error) => {
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::warn!(%error, cause, snapshot = name, "skipping an invalid snapshot");
                    damaged.extend(is_damage(&error).then_some(folder));
                }
            }
        }
        kept.sort_by_key(|snapshot| snapshot.manifest().index());
        let store = Self {
            root: root.to_owned(),
            cluster,
            kept: Mutex::new(kept),
            next_work_number: AtomicU64::new(0),
            lost: Mutex::new(None),
            damaged: Mutex::new(damaged),
        };
        Ok(store)
    }

    /// Returns the newest snapshot.
    #[must_use]
    pub fn latest(&self) -> Option<Arc<Snapshot>> {
        self.kept.lock().last().cloned()
    }

    /// Returns the newest snapshot that ends at or before `index`. A snapshot that was received but
    /// not installed ends beyond the state.
    #[must_use]
    pub fn latest_upto(&self, index: u64) -> Option<Arc<Snapshot>> {
        let kept = self.kept.lock();
        kept.iter().rev().find(|snapshot| snapshot.manifest().index() <= index).cloned()
    }

    /// Returns [`SnapshotError::Torn`] once a reader has found corruption in a retained snapshot.
    /// Does no I/O and never blocks, so it can be polled.
    #[must_use]
    pub fn damage(&self) -> Option<SnapshotError> {
        // `adopt` holds the lock during a sync, so do not wait for it.
        self.kept.try_lock()?.iter().find_map(|kept| Some(kept.torn(*kept.torn_chunk.get()?)))
    }

    /// Skips the snapshots in which a reader has found corruption, as [`Self::open`] skips a
    /// truncated one. Returns whether there was any.
    pub fn skip_torn(&mut self) -> bool {
        let torn = self.kept.get_mut().extract_if(.., |kept| kept.torn_chunk.get().is_some());
        let folders: Vec<_> = torn.map(|snapshot| snapshot.folder.clone()).collect();
        self.damaged.get_mut().extend_from_slice(&folders);
        !folders.is_empty()
    }

    /// Discards the snapshots of which another program has deleted a file. An empty file, which a
    /// checkpoint's write-ahead log usually is, is created again instead.
    ///
    /// Returns whether the node still has a snapshot for its log, which is purged up to `purged`.
    /// Once it has, the damaged snapshots are deleted, because they may hold deleted keys.
    #[must_use]
    pub fn check_files(&self, purged: Option<u64>) -> bool {
        for snapshot in self.kept() {
            let Some(file) = lost_file(&snapshot) else { continue };
            let mut kept = self.kept.lock();
            let Some(at) = kept.iter().position(|kept| Arc::ptr_eq(kept, &snapshot)) else {
                continue;
            };
            kept.remove(at);
            tracing::warn!(file = %file.display(), "discarding a snapshot that has lost a file");
            self.note_lost(snapshot.manifest().index());
            self.damaged.lock().push(snapshot.folder.clone());
        }
        let kept = self.kept.lock();
        let is_covered = kept.last().map(|newest| newest.manifest().index()) >= purged;
        if is_covered {
            // Not left to the last reader, because a replacement may get the same name.
            for folder in self.damaged.lock().drain(..) {
                // `adopt` may have reused the folder for such a replacement.
                if kept.iter().all(|kept| kept.folder != folder) && folder.exists() {
                    remove_folder(&folder);
                }
            }
        }
        is_covered
    }

    /// Notes that a snapshot with the entries up to `index` is gone.
    pub fn note_lost(&self, index: u64) {
        let mut lost = self.lost.lock();
        *lost = (*lost).max(Some(index));
    }

    /// Returns the highest last index of a snapshot that is gone. The log may be purged that far,
    /// so the node needs a snapshot that is at least as new.
    #[must_use]
    pub fn lost_index(&self) -> Option<u64> {
        *self.lost.lock()
    }

    /// Returns the retained snapshots, oldest first.
    #[must_use]
    pub fn kept(&self) -> Vec<Arc<Snapshot>> {
        self.kept.lock().clone()
    }

    /// Removes all snapshots that are not newer than `keep`, except `keep` itself.
    pub fn remove_before(&self, keep: &Arc<Snapshot>) {
        self.kept.lock().retain(|kept| {
            let stays =
                Arc::ptr_eq(kept, keep) || kept.manifest().index() > keep.manifest().index();
            if !stays {
                kept.retire();
            }
            stays
        });
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the path of a new work folder, without creating it.
    ///
    /// The work folder is a sibling of the snapshots, so that it becomes a snapshot by a rename
    /// within one directory. A rename across directories may leave both names after a power cut,
    /// and the next start would then empty the snapshot when it deletes the unfinished work.
    pub(super) fn work_dir(&self) -> WorkDir {
        let number = self.next_work_number.fetch_add(1, Ordering::Relaxed);
        WorkDir(self.root.join(format!("{WORK_PREFIX}{number}")))
    }

    /// Durably turns a work folder of synced files into a snapshot: writes the manifest and renames
    /// the folder. Then retires the oldest snapshots.
    ///
    /// `applied_index` is the last entry of this node's state. A snapshot beyond that index
    /// replaces only other snapshots beyond it. It evicts no older snapshot before it is installed,
    /// because the older snapshots hold the entries that were purged from the log.
    pub(super) fn adopt(
        &self,
        files: &Path,
        manifest: Manifest,
        signed: Signed,
        applied_index: u64,
    ) -> Result<Arc<Snapshot>, SnapshotError> {
        let mut kept = self.kept.lock();
        let folder = self.root.join(signed.name(&manifest));
        if let Some(same) = kept.iter().find(|snapshot| snapshot.folder == folder) {
            return Ok(same.clone());
        }
        if folder.exists() {
            // A torn copy that was skipped at startup.
            fs::remove_dir_all(&folder).at("remove", &folder)?;
        }
        disk::replace(&files.join(MANIFEST_FILE), &signed.encode())?;
        fs::rename(files, &folder).at("rename", files)?;
        disk::sync_dir(&self.root)?;

        let snapshot = Arc::new(Snapshot::new(folder, manifest, signed));
        kept.push(snapshot.clone());
        kept.sort_by_key(|snapshot| snapshot.manifest().index());
        let is_applied = |snapshot: &Arc<Snapshot>| snapshot.manifest().index() <= applied_index;
        let replaces_uninstalled = !is_applied(&snapshot);
        let mut surplus = kept.iter().filter(|kept| is_applied(kept)).count().saturating_sub(KEPT);
        kept.retain(|kept| {
            let stays = match is_applied(kept) {
                true => surplus == 0,
                // A snapshot that is being installed has other references.
                false => {
                    !replaces_uninstalled
                        || Arc::ptr_eq(kept, &snapshot)
                        || Arc::strong_count(kept) > 1
                }
            };
            surplus = surplus.saturating_sub(1);
            if !stays {
                kept.retire();
            }
            stays
        });
        Ok(snapshot)
    }
}

/// Reads a snapshot's manifest, and checks its cluster and the lengths of its files.
fn load(folder: &Path, cluster: ClusterId) -> Result<Snapshot, SnapshotError> {
    let path = folder.join(MANIFEST_FILE);
    let (signed, manifest) = Signed::decode(&fs::read(&path).at("read", &path)?)?;
    manifest.check_cluster(cluster)?;
    manifest.check_lengths(folder)?;
    let folder = folder.to_owned();
    Ok(Snapshot::new(folder, manifest, signed))
}

/// Tells whether [`load`] found a file missing or truncated. After other errors, the snapshot may
/// be intact.
fn is_damage(error: &SnapshotError) -> bool {
    match error {
        SnapshotError::Disk(error) => error.source.kind() == ErrorKind::NotFound,
        SnapshotError::Manifest(InvalidManifest::Torn(_) | InvalidManifest::Length { .. }) => true,
        _ => false,
    }
}

/// Creates a snapshot's missing empty files, and returns a file that is still missing.
fn lost_file(snapshot: &Snapshot) -> Option<PathBuf> {
    let (folder, manifest) = (snapshot.folder(), snapshot.manifest());
    let empty = manifest.empty_files().map(|name| folder.join(name));
    for file in empty.filter(|file| disk::is_missing(file)) {
        if fs::write(&file, b"").is_ok() && disk::sync_dir(folder).is_ok() {
            tracing::warn!(file = %file.display(), "restored a deleted file of a snapshot");
        }
    }
    let mut files = manifest.files().chain([MANIFEST_FILE]).map(|name| folder.join(name));
    files.find(|file| disk::is_missing(file))
}

/// Deletes a snapshot's folder.
pub(super) fn remove_folder(folder: &Path) {
    // Rename first, to a name that the next start cleans up. Otherwise a crash would leave a
    // half-deleted snapshot.
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let renamed = folder.with_file_name(format!("{WORK_PREFIX}gone-{name}"));
    if let Err(error) = fs::rename(folder, &renamed).and_then(|()| fs::remove_dir_all(&renamed)) {
        tracing::warn!(%error, folder = %folder.display(), "cannot delete an old snapshot");
    }
}

/// A folder for unfinished work; removed when dropped, if it is still there.
pub(super) struct WorkDir(PathBuf);

impl WorkDir {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.0.exists()
            && let Err(error) = fs::remove_dir_all(&self.0)
        {
            tracing::warn!(
                %error,
                folder = %self.0.display(),
                "cannot delete an unfinished snapshot"
            );
        }
    }
}
