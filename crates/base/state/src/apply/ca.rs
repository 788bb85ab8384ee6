//! Starts, switches and ends CA rotations.

use twinkeep_core::ca::{CaChange, CaEdit, CaRecord, CaRefusal, CaSet, NAMES, key_id};
use twinkeep_core::id::Revision;
use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{ClusterRecord, Record, SealedRecord};

use super::{Apply, Stop, is_fresh, next_revision};

impl Apply<'_> {
    pub(super) fn change_cas(
        &mut self,
        CaChange { edit, expected }: CaChange,
        mut cluster: ClusterRecord,
    ) -> Result<Applied, Stop> {
        let before = CaRecord::load(self.state, &())?;
        let found = before.as_ref().map(|record| record.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        let after = match edit {
            CaEdit::Start { set, keys, first_created_ms } => {
                let first =
                    CaRecord { issuing: 0, other: None, last: 0, first_created_ms, revision };
                let record = before.unwrap_or(first);
                check_start(&record, set.generation, &keys)?;
                keys.iter().for_each(|key| key.store(self.state));
                CaRecord { last: set.generation, other: Some(set), ..record }
            }
            CaEdit::Swap => {
                let (record, other) = take_other(before)?;
                cluster.revision = next_revision(cluster.revision)?;
                let roots = std::mem::replace(&mut cluster.roots, other.roots);
                cluster.store(self.state);
                let former = CaSet { generation: record.issuing, roots };
                CaRecord { issuing: other.generation, other: Some(former), ..record }
            }
            CaEdit::DropOther => {
                let (record, other) = take_other(before)?;
                for name in NAMES {
                    let row = SealedRecord::row(&key_id(name, other.generation));
                    self.state.delete(SealedRecord::TABLE, &row);
                }
                Erasure { index: self.index }.store(self.state);
                record
            }
        };
        CaRecord { revision, ..after }.store(self.state);
        Ok(Applied::Cluster)
    }
}

fn check_start(record: &CaRecord, generation: u32, keys: &[SealedRecord]) -> Result<(), Refusal> {
    if record.other.is_some() {
        return Err(CaRefusal::InProgress.into());
    }
    if generation <= record.last {
        return Err(CaRefusal::GenerationUsed.into());
    }
    if are_ca_keys(keys, generation) { Ok(()) } else { Err(Refusal::SealedElsewhere) }
}

/// Tells whether these are exactly the three new key records of a generation.
pub(super) fn are_ca_keys(keys: &[SealedRecord], generation: u32) -> bool {
    keys.len() == NAMES.len()
        && NAMES.iter().all(|name| {
            let (kind, instance, record_key) = key_id(name, generation);
            keys.iter().any(|key| is_fresh(key, kind, &instance, &record_key))
        })
}

/// Separates the other generation from the record.
fn take_other(record: Option<CaRecord>) -> Result<(CaRecord, CaSet), Refusal> {
    let mut record = record.ok_or(CaRefusal::NotStarted)?;
    let other = record.other.take().ok_or(CaRefusal::NotStarted)?;
    Ok((record, other))
}
