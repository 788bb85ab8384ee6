//! Every stored record that an epoch key or an instance key wraps.
//!
//! Retirement deletes the old keys once [`Wrapped::outdated`] finds nothing. A new kind of row that
//! holds a [`SealedRecord`] must be added here, or its secret is lost at the next rotation.

use crate::id::Epoch;
use crate::lifecycle::{Fingerprint, OpenImport};
use crate::record::{Record, RecordKind, SealedRecord};
use crate::state::{Fault, Read, Write};

/// A row that holds a sealed record.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Wrapped {
    /// A row of the sealed table.
    #[n(1)]
    Record(#[n(0)] SealedRecord),
    /// The fingerprint of imported material.
    #[n(2)]
    Fingerprint(#[n(0)] Fingerprint),
    /// The wrapping key of an open import.
    #[n(3)]
    Import(#[n(0)] OpenImport),
}

/// Where a scan of [`Wrapped::outdated`] continues. The default is the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    place: Place,
    from: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Records,
    Fingerprints,
    Imports,
}

impl Wrapped {
    /// Returns the sealed record.
    #[must_use]
    pub fn sealed(&self) -> &SealedRecord {
        match self {
            Self::Record(record) => record,
            Self::Fingerprint(fingerprint) => &fingerprint.sealed,
            Self::Import(import) => &import.wrapping_key,
        }
    }

    /// Returns the same row with another sealed record.
    #[must_use]
    pub fn with(self, sealed: SealedRecord) -> Self {
        match self {
            Self::Record(_) => Self::Record(sealed),
            Self::Fingerprint(old) => Self::Fingerprint(Fingerprint { sealed, ..old }),
            Self::Import(old) => Self::Import(OpenImport { wrapping_key: sealed, ..old }),
        }
    }

    /// Reads at most `limit` rows, and returns those that must be re-wrapped for `epoch`. The next
    /// cursor is `None` at the end; an empty result does not mean the end.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn outdated(
        state: &(impl Read + ?Sized),
        epoch: Epoch,
        from: &Cursor,
        limit: usize,
    ) -> Result<(Vec<Self>, Option<Cursor>), Fault> {
        let (mut outdated, mut cursor, mut left) = (Vec::new(), from.clone(), limit);
        while left > 0 {
            let rows = cursor.read(state, left)?;
            left = left.saturating_sub(rows.len());
            let next = match rows.last().filter(|_| left == 0) {
                Some(last) => {
                    Some(Cursor { place: cursor.place, from: [last.row(), vec![0]].concat() })
                }
                None => cursor.next_place(),
            };
            outdated.extend(rows.into_iter().filter(|row| row.is_outdated(epoch)));
            let Some(next) = next else { return Ok((outdated, None)) };
            cursor = next;
        }
        Ok((outdated, Some(cursor)))
    }

    /// Replaces the sealed record of the stored row, if that is outdated and has the same location
    /// and revision. Tells whether it did.
    pub fn replace(&self, state: &mut dyn Write, epoch: Epoch) -> Result<bool, Fault> {
        let new = self.sealed();
        let is_replaced = |stored: &Self| {
            let old = stored.sealed();
            stored.is_outdated(epoch)
                && (old.own_row(), old.revision) == (new.own_row(), new.revision)
        };
        let Some(stored) = self.stored(&*state)?.filter(is_replaced) else { return Ok(false) };
        match stored.with(new.clone()) {
            Self::Record(record) => record.store(state),
            Self::Fingerprint(fingerprint) => fingerprint.store(state),
            Self::Import(import) => import.store(state),
        }
        Ok(true)
    }

    fn stored(&self, state: &dyn Read) -> Result<Option<Self>, Fault> {
        Ok(match self {
            Self::Record(record) => {
                let id = (record.kind, record.instance, record.record_key.clone());
                SealedRecord::load(state, &id)?.map(Self::Record)
            }
            Self::Fingerprint(fingerprint) => {
                Fingerprint::load(state, &fingerprint.key)?.map(Self::Fingerprint)
            }
            Self::Import(import) => {
                OpenImport::load(state, &(import.wrapping_key.instance, import.id))?
                    .map(Self::Import)
            }
        })
    }

    fn is_outdated(&self, epoch: Epoch) -> bool {
        let sealed = self.sealed();
        // The switch replaces the first two kinds, and retirement deletes the third.
        !matches!(sealed.kind, RecordKind::RootKey | RecordKind::EpochKey | RecordKind::InstanceKey)
            && sealed.blob.epoch() != Some(epoch.get())
    }

    fn row(&self) -> Vec<u8> {
        match self {
            Self::Record(record) => record.own_row(),
            Self::Fingerprint(fingerprint) => fingerprint.own_row(),
            Self::Import(import) => import.own_row(),
        }
    }
}

impl Cursor {
    fn read(&self, state: &(impl Read + ?Sized), limit: usize) -> Result<Vec<Wrapped>, Fault> {
        let from = self.from.as_slice();
        Ok(match self.place {
            Place::Records => {
                let rows = SealedRecord::list(state, &[], from, limit)?;
                rows.into_iter().map(Wrapped::Record).collect()
            }
            Place::Fingerprints => {
                let rows = Fingerprint::list(state, Fingerprint::PREFIX, from, limit)?;
                rows.into_iter().map(Wrapped::Fingerprint).collect()
            }
            Place::Imports => {
                let rows = OpenImport::list(state, OpenImport::PREFIX, from, limit)?;
                rows.into_iter().map(Wrapped::Import).collect()
            }
        })
    }

    fn next_place(&self) -> Option<Self> {
        let place = match self.place {
            Place::Records => Place::Fingerprints,
            Place::Fingerprints => Place::Imports,
            Place::Imports => return None,
        };
        Some(Self { place, from: Vec::new() })
    }
}
