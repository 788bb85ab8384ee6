//! The replication mode and the marker that key versions wait for.

use twinkeep_core::id::Revision;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{NodeRecord, Record, ReplicationRecord};
use twinkeep_core::replication::{Mode, set_usable_up_to, usable_up_to};
use twinkeep_core::state::Fault;
use twinkeep_core::topology::{NodeRole, Standing};

use super::{Apply, Stop, next_revision, now_ms};

impl Apply<'_> {
    pub(super) fn mark_zone_durable(
        &mut self,
        upto: u64,
        judged_under: Option<Revision>,
    ) -> Result<Applied, Stop> {
        // An entry cannot say of itself, or of one behind it, where it is on disk.
        if upto >= self.index {
            return Err(Refusal::MarkerAhead { upto, index: self.index }.into());
        }
        // Judged while a zone was not counted on, and applied when it is again: not every zone may
        // hold it.
        let found = self.mode()?.map(|record| record.revision);
        if found != judged_under {
            return Err(Refusal::RevisionMismatch { expected: judged_under, found }.into());
        }
        let upto = upto.max(usable_up_to(self.state)?);
        set_usable_up_to(self.state, upto);
        Ok(Applied::Cluster)
    }

    pub(super) fn set_replication_mode(
        &mut self,
        to: Mode,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let present = self.mode()?;
        let found = present.as_ref().map(|record| record.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let from = present.map_or(Mode::Sync, |record| record.mode);
        let known = match &to {
            Mode::Degraded { zone } => self.can_lose(zone)?,
            Mode::Sync | Mode::Recovering { .. } => true,
        };
        if !known || !from.may_become(&to) {
            return Err(Refusal::IllegalMode { from: Box::new(from), to: Box::new(to) }.into());
        }
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        let (since_ms, index) = (now_ms(self.state)?, self.index);
        ReplicationRecord { mode: to, since_ms, revision, index }.store(self.state);
        Ok(Applied::Cluster)
    }

    fn mode(&self) -> Result<Option<ReplicationRecord>, Fault> {
        ReplicationRecord::load(self.state, &())
    }

    /// Tells whether the zone has voting data nodes, and another zone too: the last one cannot be
    /// done without.
    fn can_lose(&self, zone: &twinkeep_core::name::ZoneName) -> Result<bool, Fault> {
        let nodes = NodeRecord::all(self.state)?;
        let voters =
            nodes.iter().filter(|n| n.role == NodeRole::Data && n.standing == Standing::Voter);
        let (inside, outside): (Vec<_>, Vec<_>) =
            voters.partition(|node| node.placement.zone == *zone);
        Ok(!inside.is_empty() && !outside.is_empty())
    }
}
