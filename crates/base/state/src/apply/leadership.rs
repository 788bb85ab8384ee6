//! Sets the preferred zone and the drained zone.

use twinkeep_core::id::Revision;
use twinkeep_core::leadership::{Leadership, RemainingVoters};
use twinkeep_core::name::ZoneName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{LeadershipRecord, NodeRecord, Record, ReplicationRecord};
use twinkeep_core::replication::Mode;
use twinkeep_core::state::Fault;
use twinkeep_core::topology::{NodeRole, Standing};

use super::{Apply, Stop, next_revision, now_ms};

impl Apply<'_> {
    pub(super) fn set_leadership(
        &mut self,
        to: Leadership,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let (from, found) = Leadership::read(self.state)?;
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        if let Some(zone) =
            to.preferred.as_ref().filter(|zone| from.preferred.as_ref() != Some(zone))
            && !self.has_voting_data(zone)?
        {
            return Err(Refusal::NoDataZone(zone.clone()).into());
        }
        let is_drain = to.drained != from.drained;
        if let Some(zone) = to.drained.as_ref().filter(|_| is_drain)
            && let Some(refusal) = self.cannot_drain(zone, from.drained.as_ref())?
        {
            return Err(refusal.into());
        }
        let drained_ms = match LeadershipRecord::load(self.state, &())? {
            Some(record) if !is_drain => record.drained_ms,
            _ => now_ms(self.state)?,
        };
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        LeadershipRecord { leadership: to, drained_ms, revision }.store(self.state);
        Ok(Applied::Cluster)
    }

    /// Says why a zone cannot be drained, if it cannot: the other one has to be able to carry
    /// everything.
    fn cannot_drain(
        &self,
        zone: &ZoneName,
        drained: Option<&ZoneName>,
    ) -> Result<Option<Refusal>, Fault> {
        if let Some(drained) = drained {
            let (drained, zone) = (drained.clone(), zone.clone());
            return Ok(Some(Refusal::OtherZoneDrained { drained, zone }));
        }
        if !self.has_voting_data(zone)? {
            return Ok(Some(Refusal::NoDataZone(zone.clone())));
        }
        let nodes = NodeRecord::all(self.state)?;
        if RemainingVoters::zone(&nodes, zone).data_left == 0 {
            return Ok(Some(Refusal::LastDataZone(zone.clone())));
        }
        let mode = ReplicationRecord::load(self.state, &())?.map_or(Mode::Sync, |r| r.mode);
        // A zone that is lost itself may be kept from leading when it comes back.
        Ok(mode.missing().is_some_and(|missing| missing != zone).then(|| {
            let zone = zone.clone();
            Refusal::ZoneNeeded { zone, mode: Box::new(mode.clone()) }
        }))
    }

    fn has_voting_data(&self, zone: &ZoneName) -> Result<bool, Fault> {
        let votes = |node: &NodeRecord| {
            node.role == NodeRole::Data
                && node.standing == Standing::Voter
                && node.placement.zone == *zone
        };
        Ok(NodeRecord::all(self.state)?.iter().any(votes))
    }
}
