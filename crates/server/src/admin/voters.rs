//! Judges whether links and disks allow a majority after voters have left or joined.

use twinkeep_core::health::{Disk, Survey, Voter};
use twinkeep_core::id::NodeId;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::Node;

/// The recorded voters, and their faults as far as this node knows them.
pub(crate) struct Voters {
    records: Vec<NodeRecord>,
    survey: Survey,
}

impl Voters {
    pub(crate) fn of(raft: &Node) -> Self {
        let records = raft.roster().records();
        let records = records.values().filter(|record| record.standing == Standing::Voter);
        let records: Vec<_> = records.cloned().collect();
        let all: Vec<_> = records.iter().map(voter).collect();
        let mut view = raft.health();
        // A voter that lags or has just restarted needs no operator.
        view.lagging.clear();
        for report in view.reports.values_mut() {
            report.abstains = false;
            // A slow disk delays writes and elections, but stops neither.
            report.disk = Disk::of(false, report.disk == Disk::Hung);
        }
        // A voter that this node cannot reach still runs if another data voter reaches it.
        let peers = all.iter().filter(|peer| peer.can_lead && peer.id != view.node);
        let peers: Vec<_> = peers.filter_map(|peer| view.reports.get(&peer.id).cloned()).collect();
        for voter in &all {
            if peers.iter().any(|peer| !peer.links.contains_key(&voter.id)) {
                view.reports.entry(voter.id).or_default();
            }
        }
        // A witness that lies about its disk could as well stop it.
        let hung = view.reports.iter().filter(|(_, report)| report.disk == Disk::Hung);
        let hung: Vec<_> = hung.map(|(node, report)| (*node, report.disk)).collect();
        let mut survey = Survey::trusted(&[view], &all);
        survey.disks.extend(hung);
        Self { records, survey }
    }

    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    /// Describes the links and disks that keep the running voters that `stay` from forming a
    /// majority of `all` voters. Returns `None` also if too few of them run.
    pub(super) fn faults_among(
        &self,
        stay: impl Fn(&NodeRecord) -> bool,
        all: usize,
    ) -> Option<String> {
        let staying = self.records.iter().filter(|record| stay(record)).map(voter);
        let left: Vec<_> = staying.filter(|one| self.survey.running.contains(&one.id)).collect();
        let is_left = |node| left.iter().any(|voter| voter.id == node);
        let is_enough = |survey: &Survey| survey.slack(&left, all).is_some();
        (is_enough(&Survey::default()) && !is_enough(&self.survey))
            .then(|| self.survey.faults(is_left, |node| node).join("; "))
    }

    /// As [`Self::faults_among`], for the cluster after a removal. Ignores the faults that the
    /// node cannot make up for, so that a failed node can always be removed.
    pub(super) fn faults_after_removing(&self, node: NodeId) -> Option<String> {
        let is_voter = self.records.iter().any(|record| record.id == node);
        let Survey { running, disks, .. } = &self.survey;
        if !is_voter || !running.contains(&node.get()) || disks.contains_key(&node.get()) {
            return None;
        }
        self.faults_among(|record| record.id != node, self.count() - 1)
    }
}

fn voter(record: &NodeRecord) -> Voter {
    Voter { id: record.id.get(), can_lead: record.role == NodeRole::Data }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::health::{BrokenLink, LinkFault};
    use twinkeep_testkit::records::node_record;

    use super::*;

    fn voters(count: u64, survey: &Survey) -> Voters {
        let records = (1..=count).map(node_record).collect();
        Voters { records, survey: survey.clone() }
    }

    fn removal(node: u64, survey: &Survey) -> Option<String> {
        voters(3, survey).faults_after_removing(NodeId::new(node).unwrap())
    }

    #[test]
    fn voter_stays_only_while_it_makes_up_for_a_fault() {
        let healthy = Survey { running: [1, 2, 3].into(), ..Survey::default() };
        let link = BrokenLink { from: 2, to: 3, is_mutual: true, fault: LinkFault::Down };
        let cut = Survey { links: vec![link], ..healthy.clone() };
        assert_eq!(removal(1, &cut).unwrap(), "the link between nodes 2 and 3 is down");
        assert_eq!([removal(1, &healthy), removal(2, &cut), removal(4, &cut)], [None, None, None]);
        assert_eq!(removal(1, &Survey { running: [2, 3].into(), ..cut.clone() }), None);
        assert_eq!(removal(1, &Survey { disks: [(1, Disk::Hung)].into(), ..cut }), None);

        let hung = Survey { disks: [(2, Disk::Hung)].into(), ..healthy };
        assert_eq!(removal(1, &hung).unwrap(), "the disk of node 2 hangs");
    }
}
