//! Generations of the cluster's three CAs, which rotate together.
//!
//! [`ClusterRecord::roots`] always holds the generation that issues certificates. During a
//! rotation, [`CaRecord`] holds one other trusted generation. See ADR 65.

use std::time::Duration;

use crate::clock::{DAY_MS, UnixMs};
use crate::id::{InstanceId, Revision};
use crate::record::{ClusterRecord, Record, RecordKind, Roots, SealedRecord, impl_record};
use crate::state::{Fault, Read};

/// The CAs, as the record keys of their private keys name them.
pub const NAMES: [&str; 3] = ["nodes", "callers", "endpoints"];

/// The lifetime of new CAs, unless another is requested.
pub const LIFETIME_DAYS_DEFAULT: u32 = 3650;
/// Shortest lifetime of new CAs: they must outlive a caller certificate of 397 days.
pub const LIFETIME_DAYS_MIN: u32 = 400;
/// Longest lifetime of new CAs.
pub const LIFETIME_DAYS_MAX: u32 = 7300;

/// The root certificates of one generation.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CaSet {
    /// Counts from 0, the CAs that `init` created.
    #[n(0)]
    pub generation: u32,
    /// The certificates.
    #[n(1)]
    pub roots: Roots,
}

/// The trusted generations. Row of the cluster table: `cas`. Without it, there is only
/// generation 0.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CaRecord {
    /// The generation that issues certificates.
    #[n(0)]
    pub issuing: u32,
    /// The other trusted generation, during a rotation.
    #[n(1)]
    pub other: Option<CaSet>,
    /// The highest generation that was ever created.
    #[n(2)]
    pub last: u32,
    /// When generation 0 was created, which dates the first root key.
    #[n(3)]
    pub first_created_ms: UnixMs,
    /// Counts changes of this record.
    #[n(4)]
    pub revision: Revision,
}

impl_record!(CaRecord in Cluster, b"cas");

/// A step of a CA rotation.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CaChange {
    /// The step.
    #[n(0)]
    pub edit: CaEdit,
    /// The revision of [`CaRecord`] that the proposer saw; `None` before the first rotation.
    #[n(1)]
    pub expected: Option<Revision>,
}

/// What a [`CaChange`] does. Numbers are stored and signed; they are not reused.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum CaEdit {
    /// Trusts a new generation, which does not issue yet.
    #[n(1)]
    Start {
        /// Its roots.
        #[n(0)]
        set: CaSet,
        /// Its three private keys.
        #[n(1)]
        keys: Vec<SealedRecord>,
        /// When generation 0 was created. Only the first rotation stores it.
        #[n(2)]
        first_created_ms: UnixMs,
    },
    /// Makes the other generation the issuing one. Both stay trusted.
    #[n(2)]
    Swap,
    /// Stops trusting the other generation, and erases its keys.
    #[n(3)]
    DropOther,
}

impl CaChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match &self.edit {
            CaEdit::Start { set, .. } => ("trust new CAs", Some(set.generation.to_string())),
            CaEdit::Swap => ("switch the issuing CAs", None),
            CaEdit::DropOther => ("stop trusting the other CAs", None),
        }
    }
}

/// Why the CAs were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum CaRefusal {
    /// Two generations are trusted already.
    #[error("a CA rotation is in progress; see `twinkeep cluster rotate-ca status`")]
    #[n(1)]
    InProgress,
    /// Only one generation is trusted.
    #[error("no CA rotation is in progress; run `twinkeep cluster rotate-ca start` first")]
    #[n(2)]
    NotStarted,
    /// The generation's number is not new.
    #[error("this CA generation was already used; start the rotation again")]
    #[n(3)]
    GenerationUsed,
}

/// Returns the lifetime of new CAs; 0 days selects the default.
///
/// # Errors
/// The allowed range, as text.
pub fn lifetime(days: u32) -> Result<Duration, &'static str> {
    let days = if days == 0 { LIFETIME_DAYS_DEFAULT } else { days };
    if !(LIFETIME_DAYS_MIN..=LIFETIME_DAYS_MAX).contains(&days) {
        return Err("give 400 to 7300 days, or 0 for the default of 3650");
    }
    Ok(Duration::from_millis(u64::from(days) * DAY_MS))
}

/// Returns the id of the record with a CA's private key. `name` is one of [`NAMES`].
#[must_use]
pub fn key_id(name: &str, generation: u32) -> <SealedRecord as Record>::Id {
    let record_key = match generation {
        0 => name.as_bytes().to_vec(),
        _ => [name.as_bytes(), b"/", generation.to_be_bytes().as_slice()].concat(),
    };
    (RecordKind::AuthorityKey, InstanceId::CLUSTER, record_key)
}

/// Returns the trusted generations, the issuing one first. The result is consistent even if `state`
/// changes between reads, or `cluster` was read long ago.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn trusted(state: &(impl Read + ?Sized), cluster: &ClusterRecord) -> Result<Vec<CaSet>, Fault> {
    let mut record = CaRecord::load(state, &())?;
    // Repeats only if a rotation step was applied between the reads.
    while let Some(seen) = record {
        let current = ClusterRecord::load(state, &())?;
        record = CaRecord::load(state, &())?;
        if record.as_ref() == Some(&seen) {
            let roots = current.map_or_else(|| cluster.roots.clone(), |current| current.roots);
            let mut sets = vec![CaSet { generation: seen.issuing, roots }];
            sets.extend(seen.other);
            return Ok(sets);
        }
    }
    Ok(vec![CaSet { generation: 0, roots: cluster.roots.clone() }])
}
