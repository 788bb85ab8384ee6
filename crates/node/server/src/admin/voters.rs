//! Judges whether links and disks allow a majority after voters have left or joined.

use twinkeep_core::health::{Disk, Survey, Voter};
use twinkeep_core::id::NodeId;
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::Node;

/// The recorded voters, and their faults as far as this node knows them.
pub(crate) struct Voters {
    records: Vec<NodeRecord>,
    leader: Option<u64>,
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
        view.reports.values_mut().for_each(|report| report.abstains = false);
        // A voter that this node cannot reach still runs if another data voter reaches it.
        let peers = all.iter().filter(|peer| peer.can_lead && peer.id != view.node);
        let peers: Vec<_> = peers.filter_map(|peer| view.reports.get(&peer.id).cloned()).collect();
        for voter in &all {
            if peers.iter().any(|peer| !peer.links.contains_key(&voter.id)) {
                view.reports.entry(voter.id).or_default();
            }
        }
        Self { records, leader: view.leader, survey: Survey::trusted(&[view], &all) }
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
    pub(super) fn faults_after_removing(mut self, node: NodeId) -> Option<String> {
        let is_voter = self.records.iter().any(|record| record.id == node);
        if !is_voter || !self.survey.running.contains(&node.get()) {
            return None;
        }
        match self.survey.disks.get(&node.get()).copied() {
            Some(Disk::Hung) => return None,
            // A leader makes up for slow voters, and the present voters must elect its successor.
            Some(Disk::Slow) if self.leader == Some(node.get()) => {
                if let Some(faults) = self.faults_among(|_| true, self.count()) {
                    return Some(faults);
                }
            }
            Some(Disk::Slow) => self.survey.disks.retain(|_, disk| *disk != Disk::Slow),
            Some(Disk::Working) | None => {}
        }
        self.faults_among(|record| record.id != node, self.count() - 1)
    }

    /// Advises on a refused removal. Stopping the node is a test that can be undone, unless it
    /// leads and a slow disk may prevent the next election.
    pub(super) fn remedy_for_removing(&self, node: NodeId) -> &'static str {
        let has_slow_disk = self.records.iter().any(|record| self.is_slow(record));
        match (has_slow_disk, self.leader == Some(node.get())) {
            (true, true) => {
                "do not stop this leader, because no other may be elected: make the disks faster, \
                 promote faster nodes first, or run `twinkeep cluster set-timing wide-area` and \
                 restart the leader last"
            }
            (true, false) => {
                "make the disks faster, or run `twinkeep cluster set-timing wide-area` and restart \
                 the leader last. If the node must go now, stop it or block it at the other nodes' \
                 firewalls, and remove it if writes still work; do not stop the leader"
            }
            (false, _) => {
                "fix that first, or stop the node or block it at the other nodes' firewalls, and \
                 remove it if writes still work"
            }
        }
    }

    /// Returns a learner with a slow disk whose promotion would make elections fail.
    pub(crate) fn too_slow_to_promote(mut self, mut learners: Vec<NodeRecord>) -> Option<NodeId> {
        learners.retain(|learner| self.records.iter().all(|voter| voter.id != learner.id));
        let slow = learners.iter().find(|learner| self.is_slow(learner))?.id;
        let can_elect = |voters: &Self| voters.faults_among(|_| true, voters.count()).is_none();
        let could_elect = can_elect(&self);
        self.records.extend(learners);
        (could_elect && !can_elect(&self)).then_some(slow)
    }

    fn is_slow(&self, record: &NodeRecord) -> bool {
        self.survey.disks.get(&record.id.get()) == Some(&Disk::Slow)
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
        Voters { records, leader: Some(1), survey: survey.clone() }
    }

    fn removal(node: u64, survey: &Survey) -> Option<String> {
        voters(3, survey).faults_after_removing(NodeId::new(node).unwrap())
    }

    fn slow(nodes: &[u64]) -> Survey {
        let disks = nodes.iter().map(|node| (*node, Disk::Slow)).collect();
        Survey { running: [1, 2, 3].into(), disks, ..Survey::default() }
    }

    #[test]
    fn slow_leader_stays_if_no_successor_can_be_elected() {
        assert!(removal(1, &slow(&[1, 2, 3])).is_some() && removal(1, &slow(&[1, 2])).is_some());
        assert!(voters(2, &slow(&[1])).faults_after_removing(NodeId::FIRST).is_some());
        assert_eq!([removal(1, &slow(&[1])), removal(2, &slow(&[1, 2, 3]))], [None, None]);
    }

    #[test]
    fn refusal_does_not_advise_stopping_the_leader_of_slow_disks() {
        let remedy = |nodes| voters(3, &slow(nodes)).remedy_for_removing(NodeId::FIRST);
        assert!(remedy(&[2, 3]).starts_with("do not stop this leader"));
        assert!(remedy(&[]).contains("or stop the node"));
    }

    #[test]
    fn promotion_is_refused_only_if_it_makes_elections_need_a_slow_disk() {
        let refused = |count, learners: &[u64], nodes| {
            let learners = learners.iter().copied().map(node_record).collect();
            voters(count, &slow(nodes)).too_slow_to_promote(learners).map(NodeId::get)
        };
        assert_eq!([refused(1, &[2], &[2]), refused(1, &[2, 3], &[2, 3])], [Some(2); 2]);
        assert_eq!([refused(1, &[2, 3], &[2]), refused(2, &[3], &[3])], [None; 2]);
        assert_eq!([refused(1, &[2], &[1, 2]), refused(2, &[2], &[2])], [None; 2]);
    }

    #[test]
    fn voter_stays_only_while_it_makes_up_for_a_fault() {
        let healthy = Survey { running: [1, 2, 3].into(), ..Survey::default() };
        let link = BrokenLink { from: 2, to: 3, is_mutual: true, fault: LinkFault::Down };
        let cut = Survey { links: vec![link], ..healthy.clone() };
        assert_eq!(removal(1, &cut).unwrap(), "the link between nodes 2 and 3 is down");
        assert_eq!([removal(1, &healthy), removal(2, &cut), removal(4, &cut)], [None, None, None]);
        assert_eq!(removal(1, &Survey { running: [2, 3].into(), ..cut.clone() }), None);
        assert_eq!(removal(1, &Survey { disks: [(1, Disk::Hung)].into(), ..cut.clone() }), None);
        assert!(removal(1, &Survey { disks: [(1, Disk::Slow)].into(), ..cut }).is_some());

        let slow = Survey { disks: [(2, Disk::Slow), (3, Disk::Slow)].into(), ..healthy };
        assert!(removal(1, &slow).unwrap().contains("the disk of node 2 is too slow"));
        assert_eq!(removal(2, &slow), None);
    }
}
