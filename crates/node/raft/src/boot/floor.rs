//! The floor: an upper bound on what a restarted node may have forgotten, computed from the disk
//! states of its peers.
//!
//! Of n voters, q = n/2 + 1 are a quorum. An entry that was committed, or an election that was won,
//! with the help of the restarted node is on the disks of at least q − 1 other voters, so at most n
//! − q of the others lack it. Among n − q + 1 or more responses, the (n − q + 1)th lowest therefore
//! includes it, whichever voters have responded.

use std::collections::{BTreeMap, BTreeSet};

use super::disk_state::DiskState;
use crate::types::{LeaderId, LogId, Vote};

/// The lowest vote and last log id that a node may accept. `None` is below every value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    /// Votes and leaders below this one are refused.
    pub vote: Option<LeaderId>,
    /// Candidates whose log ends below this entry are refused.
    pub last: Option<LogId>,
}

impl Floor {
    /// Returns whether a disk state has reached the floor, so that Raft's own rules suffice.
    pub(crate) fn is_reached_by(&self, disk_state: &DiskState) -> bool {
        self.is_log_reached_by(disk_state) && disk_state.vote >= self.vote
    }

    /// Returns whether a log has reached the floor, so that its node may campaign.
    pub fn is_log_reached_by(&self, disk_state: &DiskState) -> bool {
        disk_state.last >= self.last
    }

    /// Returns the floor's vote if `vote` is below it.
    pub fn vote_above(&self, vote: &Vote) -> Option<Vote> {
        let above = self.vote.filter(|floor| *floor > vote.leader_id)?;
        Some(Vote { leader_id: above, committed: false })
    }

    /// Returns whether a candidate's vote or last log id is below the floor.
    pub fn refuses_candidate(&self, vote: &Vote, last: Option<LogId>) -> bool {
        self.vote_above(vote).is_some() || last < self.last
    }

    fn max(self, other: Self) -> Self {
        Self { vote: self.vote.max(other.vote), last: self.last.max(other.last) }
    }
}

/// Whether the responses so far determine a floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Too few responses to compute a floor or to form a quorum.
    TooFew,
    /// In one voter set, the responses and this node form just a quorum, as when a zone is lost.
    /// The floor is the highest response.
    BareQuorum(Floor),
    /// Enough responses from every voter set.
    Enough(Floor),
}

/// Computes the floor over all given voter sets. A set that holds only this node needs no response.
pub fn compute_floor<'a>(
    sets: impl IntoIterator<Item = &'a BTreeSet<u64>>,
    me: u64,
    responses: &BTreeMap<u64, DiskState>,
) -> Verdict {
    let verdicts = sets.into_iter().map(|set| compute_set_floor(set, me, responses));
    verdicts.fold(Verdict::Enough(Floor::default()), |all, one| match (all, one) {
        (Verdict::TooFew, _) | (_, Verdict::TooFew) => Verdict::TooFew,
        (Verdict::Enough(a), Verdict::Enough(b)) => Verdict::Enough(a.max(b)),
        (
            Verdict::BareQuorum(a) | Verdict::Enough(a),
            Verdict::BareQuorum(b) | Verdict::Enough(b),
        ) => Verdict::BareQuorum(a.max(b)),
    })
}

fn compute_set_floor(
    set: &BTreeSet<u64>,
    me: u64,
    responses: &BTreeMap<u64, DiskState>,
) -> Verdict {
    let others = set.iter().filter(|node| **node != me);
    let quorum = set.len() / 2 + 1;
    let disk_state: Vec<_> = others.clone().filter_map(|node| responses.get(node)).collect();
    let enough = (set.len() - quorum + 1).min(others.count());
    let mut votes: Vec<_> = disk_state.iter().map(|disk_state| disk_state.vote).collect();
    let mut lasts: Vec<_> = disk_state.iter().map(|disk_state| disk_state.last).collect();
    votes.sort_unstable();
    lasts.sort_unstable();
    let floor_at = |at: usize| Floor { vote: votes[at], last: lasts[at] };
    match disk_state.len() {
        _ if enough == 0 => Verdict::Enough(Floor::default()),
        count if count >= enough => Verdict::Enough(floor_at(enough - 1)),
        count if count > 0 && count + 1 >= quorum => Verdict::BareQuorum(floor_at(count - 1)),
        _ => Verdict::TooFew,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, subsequence};

    use super::*;
    use crate::boot::disk_state::tests::disk_state;

    fn set(nodes: u64) -> BTreeSet<u64> {
        (1..=nodes).collect()
    }

    fn responses(of: &[(u64, u64)]) -> BTreeMap<u64, DiskState> {
        of.iter().map(|(node, index)| (*node, disk_state(1, Some((1, *index))))).collect()
    }

    fn index(verdict: Verdict) -> Option<u64> {
        match verdict {
            Verdict::Enough(floor) => floor.last.map(|id| id.index),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn floor_of_five_is_the_third_lowest_and_two_responses_are_a_bare_quorum() {
        let five = set(5);
        let four = responses(&[(2, 10), (3, 20), (4, 30), (5, 40)]);
        assert_eq!(index(compute_floor([&five], 1, &four)), Some(30));
        let three = responses(&[(2, 10), (3, 20), (5, 40)]);
        assert_eq!(index(compute_floor([&five], 1, &three)), Some(40));
        let two = compute_floor([&five], 1, &responses(&[(2, 10), (5, 40)]));
        assert!(
            matches!(two, Verdict::BareQuorum(floor) if floor.last.unwrap().index == 40),
            "{two:?}"
        );
        assert_eq!(compute_floor([&five], 1, &responses(&[(2, 10)])), Verdict::TooFew);
    }

    #[test]
    fn small_clusters_need_fewer_responses() {
        assert_eq!(
            compute_floor([&set(1)], 1, &BTreeMap::new()),
            Verdict::Enough(Floor::default())
        );
        assert_eq!(compute_floor([&set(2)], 1, &BTreeMap::new()), Verdict::TooFew);
        assert_eq!(index(compute_floor([&set(2)], 1, &responses(&[(2, 7)]))), Some(7));
        assert!(matches!(
            compute_floor([&set(3)], 1, &responses(&[(2, 7)])),
            Verdict::BareQuorum(_)
        ));
        assert_eq!(index(compute_floor([&set(3)], 1, &responses(&[(2, 7), (3, 9)]))), Some(9));
    }

    #[test]
    fn every_set_of_a_joint_membership_must_respond() {
        let (old, new) = (set(3), BTreeSet::from([1, 4, 5]));
        let of_old = responses(&[(2, 7), (3, 9)]);
        assert_eq!(compute_floor([&old, &new], 1, &of_old), Verdict::TooFew);
        let both = responses(&[(2, 7), (3, 9), (4, 3), (5, 12)]);
        assert_eq!(index(compute_floor([&old, &new], 1, &both)), Some(12));
    }

    proptest! {
        /// The floor covers every entry committed by a quorum that includes this node, whichever
        /// other voters respond.
        #[test]
        fn floor_covers_whatever_was_committed(
            nodes in 1_u64..=9,
            committed in 1_u64..100,
            logs in proptest::collection::vec(0_u64..200, 9),
            holders in subsequence((2_u64..=9).collect::<Vec<_>>(), 0..=8),
            order in proptest::collection::vec(any::<Index>(), 8),
            asked in 0_usize..=8,
        ) {
            let voters = set(nodes);
            let quorum = voters.len() / 2 + 1;
            let mut others: Vec<u64> = voters.iter().copied().filter(|node| *node != 1).collect();
            // A quorum with node 1: q - 1 others, chosen at random.
            let mut holding: BTreeSet<u64> = holders.into_iter().filter(|n| *n <= nodes).collect();
            for node in &others {
                if holding.len() >= quorum - 1 { break; }
                holding.insert(*node);
            }
            for (at, swap) in order.iter().enumerate() {
                if !others.is_empty() {
                    let count = others.len();
                    others.swap(at % count, swap.index(count));
                }
            }
            let responses: BTreeMap<u64, DiskState> = others
                .iter()
                .take(asked)
                .map(|node| {
                    let own = logs[usize::try_from(*node - 1).unwrap()];
                    let last = if holding.contains(node) { own.max(committed) } else { own };
                    (*node, disk_state(1, Some((1, last))))
                })
                .collect();
            if let Verdict::Enough(floor) = compute_floor([&voters], 1, &responses)
                && nodes > 1
            {
                prop_assert!(floor.last.unwrap().index >= committed);
            }
        }
    }
}
