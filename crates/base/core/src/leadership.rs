//! The preferred zone and the drained zone.
//!
//! Both settings affect only the choice of the leader, never quorums: every voter still votes and
//! every data node still serves. A zone is *preferred* to keep the leader near the writers. A zone
//! is *drained* before maintenance, so that stopping its nodes causes no election. Leaders transfer
//! leadership on their own to follow the record.

use crate::id::Revision;
use crate::name::ZoneName;
pub use crate::record::Leadership;
use crate::record::{ClusterRecord, LeadershipRecord, NodeRecord, Record as _};
use crate::state::{Fault, Read};
use crate::topology::{NodeRole, Standing};

impl Leadership {
    /// Reads the settings and their revision, which is `None` before the first change.
    ///
    /// A preferred zone that was set at initialization applies until it is changed.
    ///
    /// # Errors
    /// [`Fault`] when the store fails or a record is damaged.
    pub fn read(state: &(impl Read + ?Sized)) -> Result<(Self, Option<Revision>), Fault> {
        if let Some(record) = LeadershipRecord::load(state, &())? {
            return Ok((record.leadership, Some(record.revision)));
        }
        let preferred = ClusterRecord::load(state, &())?.and_then(|cluster| cluster.preferred_zone);
        Ok((Self { preferred, drained: None }, None))
    }
}

/// The voters that are left when a zone is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemainingVoters {
    /// Voters in all.
    pub voters: usize,
    /// Voters outside the zone.
    pub left: usize,
    /// Data nodes with a vote outside the zone.
    pub data_left: usize,
}

impl RemainingVoters {
    /// Counts the voters with and without a zone.
    pub fn zone<'a>(nodes: impl IntoIterator<Item = &'a NodeRecord>, zone: &ZoneName) -> Self {
        let mut remaining = Self { voters: 0, left: 0, data_left: 0 };
        for node in nodes.into_iter().filter(|node| node.standing == Standing::Voter) {
            remaining.voters += 1;
            if node.placement.zone != *zone {
                remaining.left += 1;
                remaining.data_left += usize::from(node.role == NodeRole::Data);
            }
        }
        remaining
    }

    /// Returns how many of those that are left may be lost before changes stop; `None` when they
    /// stop with the zone.
    #[must_use]
    pub fn slack(&self) -> Option<usize> {
        self.left.checked_sub(self.voters / 2 + 1)
    }
}
