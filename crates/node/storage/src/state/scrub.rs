//! Removes deleted key material from the state's files.
//!
//! The database records the index up to which it is scrubbed. A snapshot copies that record along
//! with the files, so any node can tell whether a snapshot may still contain the material.

use twinkeep_core::id::InstanceId;
use twinkeep_core::lifecycle::FullErasure;
use twinkeep_core::record::{Record as _, RecordKind, SealedRecord};
use twinkeep_core::state::{Fault, Table};

use super::{OpenError, StateDb, View, damage_fault, put_meta, read_fault, unframe_meta};
use crate::engine::{DEFAULT, Durable, Rows};
use crate::metrics::erasure_rewrote;
use crate::options::SCRUBBED_TABLES;
use crate::snapshot::{Snapshot, SnapshotError};

const SCRUBBED: &[u8] = &[0x03];

impl StateDb {
    /// Rewrites the files that may hold material which entries up to `index` deleted, unless that
    /// was done before. After a [`FullErasure`], rewrites its tables.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or has not applied `index`.
    pub fn scrub(&self, index: u64) -> Result<(), Fault> {
        let store = self.current();
        let done = scrubbed(&*store.db)?;
        if done >= index {
            return Ok(());
        }
        if store.applied()?.is_none_or(|applied| applied.index < index) {
            return Err(Fault::new(format!("entry {index} is not applied yet")));
        }
        let failed = |error| Fault::caused("removing deleted rows from the state's files", error);
        // The view must end first, because it keeps old rows in the files.
        let full = FullErasure::load(&View::of(&store), &())?;
        if full.is_some_and(|full| full.index > done) {
            for table in FullErasure::TABLES {
                erasure_rewrote("state", store.db.rewrite(table.name()).map_err(failed)?);
            }
        } else {
            for table in SCRUBBED_TABLES {
                erasure_rewrote("state", store.db.scrub(table.name()).map_err(failed)?);
            }
            // The credential of an HSM or key proxy is replaced in place, which leaves no
            // tombstone.
            let (first, last) = (credential_bound(0), credential_bound(u8::MAX));
            store.db.compact(Table::Sealed.name(), &first, &last);
        }
        store.db.write(vec![put_meta(SCRUBBED, &index.to_be_bytes())], Durable::Now).map_err(failed)
    }

    /// Returns the index that the state was scrubbed up to.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn scrubbed(&self) -> Result<u64, Fault> {
        scrubbed(&*self.current().db)
    }

    /// Returns the index that a snapshot's state was scrubbed up to when the snapshot was built.
    /// Only the first call for a snapshot reads its files.
    ///
    /// # Errors
    /// [`SnapshotError`] when it cannot be read.
    pub fn scrubbed_in(&self, snapshot: &Snapshot) -> Result<u64, SnapshotError> {
        if let Some(known) = snapshot.scrubbed.get() {
            return Ok(*known);
        }
        let rows =
            self.engine_factory.open_read_only(snapshot.folder()).map_err(OpenError::from)?;
        let found = scrubbed(&*rows)?;
        Ok(*snapshot.scrubbed.get_or_init(|| found))
    }
}

/// Returns a key before all rows of backend credentials for 0, and after them for 255.
fn credential_bound(byte: u8) -> Vec<u8> {
    let instance = InstanceId::from_bytes([byte; 16]);
    SealedRecord::row(&(RecordKind::BackendCredential, instance, vec![byte]))
}

fn scrubbed(rows: &(impl Rows + ?Sized)) -> Result<u64, Fault> {
    let Some(framed) = rows.get(DEFAULT, SCRUBBED).map_err(read_fault)? else { return Ok(0) };
    let bytes = unframe_meta("scrub marker", SCRUBBED, &framed).map_err(damage_fault)?;
    Ok(u64::from_be_bytes(
        bytes.try_into().map_err(|_| Fault::new("the scrub marker is not 8 bytes"))?,
    ))
}

#[cfg(test)]
mod tests;
