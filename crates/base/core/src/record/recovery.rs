//! Recoveries: one row for each incarnation that began with a forced recovery or a restore.

use crate::approval::Approval;
use crate::clock::UnixMs;
use crate::id::{ClusterId, Incarnation, NodeId};
use crate::name::ZoneName;
use crate::record::{ClusterRecord, Record, impl_record, to_bytes};
use crate::state::{Fault, Read};

/// The prefix of the rows. The new incarnation follows, u64 big-endian.
const PREFIX: &[u8] = b"recovery";

/// A recovery with its signed order, which is all that a node of the previous incarnation needs to
/// trust it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RecoveryRecord {
    /// The new incarnation.
    #[n(0)]
    pub begins: Incarnation,
    /// The signed order; `None` if the incarnation began with a restored snapshot.
    #[n(1)]
    pub order: Option<RecoveryOrder>,
    /// By whom.
    #[n(2)]
    pub approvals: Vec<Approval>,
    /// Whether the survivors' zone may hold a majority only until the voters need none: it was
    /// allowed so that there can be two copies at once.
    #[n(3)]
    pub lends_majority: bool,
    /// The previous preferred zone, if any. It is restored when the majority is taken back.
    #[n(4)]
    pub preferred_before: Option<ZoneName>,
}

impl RecoveryRecord {
    /// Returns the bytes that travel.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Reads the bytes that travelled; `None` when they are no recovery. Says nothing of the
    /// signatures.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        minicbor::decode(bytes).ok()
    }

    /// Returns the zone that may hold a majority permanently: the recorded zone, or the previous
    /// zone if the majority is only lent.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is damaged.
    pub fn permanent_preferred_zone(
        state: &(impl Read + ?Sized),
        cluster: &ClusterRecord,
    ) -> Result<Option<ZoneName>, Fault> {
        let lent = Self::load(state, &cluster.incarnation)?.filter(|record| record.lends_majority);
        Ok(lent.map_or_else(|| cluster.preferred_zone.clone(), |record| record.preferred_before))
    }

    /// Reads all recoveries, the first one first.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a row is damaged.
    pub fn history(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        Self::list(state, PREFIX, &[], usize::MAX)
    }
}

impl_record!(
    RecoveryRecord in Cluster,
    begins: Incarnation => [PREFIX, &begins.get().to_be_bytes()]
);

/// The order that operators sign: the nodes and the log that start the next incarnation, and the
/// lost nodes.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RecoveryOrder {
    /// The cluster.
    #[n(0)]
    pub cluster: ClusterId,
    /// The incarnation that ends.
    #[n(1)]
    pub ends: Incarnation,
    /// The last entry in the log of the first survivor: what is kept ends there.
    #[n(2)]
    pub last: LastEntry,
    /// Up to when every acknowledged change is kept; 0 where nothing can be said.
    #[n(3)]
    pub complete_until_ms: UnixMs,
    /// When the order expires.
    #[n(4)]
    pub expires_ms: UnixMs,
    /// Who goes on; the first one brings the state.
    #[n(5)]
    pub survivors: Vec<Survivor>,
    /// The nodes that are permanently powered off.
    #[n(6)]
    pub lost: Vec<NodeId>,
}

/// The place of an entry in the log of the incarnation that ends. Ordered as logs are: by leader,
/// then by index.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode,
)]
pub struct LastEntry {
    /// The term of the leader that created the entry.
    #[n(0)]
    pub term: u64,
    /// That leader.
    #[n(1)]
    pub leader: u64,
    /// Counts entries from 0.
    #[n(2)]
    pub index: u64,
}

/// A node that goes on.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Survivor {
    /// The id that it had.
    #[n(0)]
    pub former: NodeId,
    /// The id that it gets.
    #[n(1)]
    pub node: NodeId,
    /// SHA-256 of its public key (SPKI DER), which it keeps.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub spki_sha256: [u8; 32],
}
