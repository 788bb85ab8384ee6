//! Atomically replaces the state with a snapshot.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use twinkeep_core::state::Fault;

use super::{Applied, OpenError, StateDb, Store};
use crate::disk::{self, DiskError};
use crate::engine::EngineFactory;
use crate::snapshot::{Manifest, Snapshot, SnapshotError};

/// Why a snapshot was not installed. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The snapshot is torn, belongs to another cluster, or has an invalid signature.
    #[error("the snapshot was rejected")]
    Snapshot(#[from] SnapshotError),
    /// The files match the manifest, but their database cannot be opened.
    #[error("the snapshot's database was rejected")]
    Open(#[from] OpenError),
    /// The database's last applied entry differs from the manifest's.
    #[error("the manifest says entry {manifest}, the database of the snapshot says {found:?}")]
    OtherEntry {
        /// The last entry as signed.
        manifest: u64,
        /// The last entry as found.
        found: Option<u64>,
    },
    /// Reading the new state failed.
    #[error("the new state cannot be read")]
    Read(#[from] Fault),
    /// A file operation failed.
    #[error("the snapshot cannot be put in place")]
    Disk(#[from] DiskError),
}

impl StateDb {
    /// Replaces the state with a snapshot. `verify` checks the signature over the manifest's bytes.
    ///
    /// The signature, the cluster and all checksums are verified before RocksDB opens a file. Open
    /// views and transactions keep reading the old state; such a transaction cannot commit. Call
    /// [`crate::LogDb::expect_snapshot`] first.
    ///
    /// # Errors
    /// Any [`InstallError`]. The state is unchanged then, even after a crash.
    pub fn install<E>(
        &self,
        snapshot: &Arc<Snapshot>,
        verify: impl FnOnce(&Manifest, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), InstallError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let _one_at_a_time = self.snapshot_lock.lock();
        let cluster = self.folder.identity.cluster;
        snapshot.manifest().check_cluster(cluster)?;
        snapshot.authenticate(verify)?;
        snapshot.verify()?;

        let folder = self.folder.next()?;
        let prepared = place(snapshot, &folder)
            .map_err(InstallError::from)
            .and_then(|()| open_placed(&*self.engine_factory, snapshot, &folder, cluster));
        let store = match prepared {
            Ok(store) => store,
            Err(error) => {
                // If this fails, the next start removes the folder.
                fs::remove_dir_all(&folder).ok();
                return Err(error);
            }
        };
        self.folder.activate(&folder)?;
        let old = std::mem::replace(&mut *self.current.write(), Arc::new(store));
        old.folder.retire();
        Ok(())
    }
}

/// Copies or links the files of a snapshot into a new folder, durably.
fn place(snapshot: &Snapshot, folder: &Path) -> Result<(), DiskError> {
    disk::create_dir(folder)?;
    for file in snapshot.manifest().files() {
        let (from, to) = (snapshot.folder().join(file), folder.join(file));
        // SST files never change, so both folders may share one. RocksDB appends to the others.
        if file.ends_with(".sst") {
            disk::link_or_copy(&from, &to)?;
        } else {
            disk::copy(&from, &to)?;
        }
    }
    disk::sync_dir(folder)
}

fn open_placed(
    engine_factory: &dyn EngineFactory,
    snapshot: &Snapshot,
    folder: &Path,
    cluster: twinkeep_core::id::ClusterId,
) -> Result<Store, InstallError> {
    let store = Store::open(engine_factory, folder, cluster)?;
    let found = store.applied()?;
    let manifest = snapshot.manifest();
    let expected = Applied { index: manifest.index(), meta: manifest.meta().to_vec() };
    if found.as_ref() != Some(&expected) {
        let found = found.map(|found| found.index);
        return Err(InstallError::OtherEntry { manifest: expected.index, found });
    }
    Ok(store)
}
