//! Uses a vote response to learn the voter's match index.
//!
//! openraft starts each leadership without match indexes and finds them by binary search: 11 round
//! trips for a log of 8,000 entries, during which no write is acknowledged. But a vote response
//! already names the voter's last entry. So the first response to entries is passed to openraft as
//! if it matched up to that entry.

use openraft::raft::{VoteRequest, VoteResponse};

use crate::types::{LeaderId, LogId, TypeConfig, Vote};

/// A vote for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ballot {
    leader: LeaderId,
    /// The voter's start number when it voted. A voter that restarts may have lost entries.
    start: u64,
    held: LogId,
}

impl Ballot {
    /// Reads a vote response. Returns `None` if the vote was not granted, or if the voter's last
    /// entry is not known to be in the candidate's log.
    ///
    /// The voter syncs the vote before it responds, and its log was queued for the same disk before
    /// the vote. No other leader can change that log without a higher vote, and a response with a
    /// higher vote is not counted here.
    pub(super) fn of(
        asked: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
        start: u64,
    ) -> Option<Self> {
        let (ours, held) = (asked.last_log_id?, response.last_log_id?);
        let is_given = response.vote_granted && response.vote == asked.vote;
        // One leader's entries form one sequence, identical in every log that has them (Raft, 5.3).
        let is_ours = held.leader_id == ours.leader_id && held.index <= ours.index;
        (is_given && is_ours).then_some(Self { leader: asked.vote.leader_id, start, held })
    }

    /// Returns the voter's last matching entry, if this ballot elected the leadership `vote` and
    /// the voter has not restarted.
    pub(super) fn held_under(&self, vote: &Vote, start: u64) -> Option<LogId> {
        (self.leader == vote.leader_id && self.start == start).then_some(self.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    /// Node 2 campaigns in term 8, with a log that ends at entry 100 of term 7.
    fn ballot(last: Option<LogId>, granted: bool) -> Option<Ballot> {
        let vote = Vote::new(8, 2);
        let asked = VoteRequest { vote, last_log_id: Some(id(7, 100)), leadership_transfer: false };
        let response = VoteResponse { vote, vote_granted: granted, last_log_id: last };
        Ballot::of(&asked, &response, 5)
    }

    #[test]
    fn vote_gives_the_match_index_if_the_candidate_has_that_entry() {
        let held = |last| ballot(last, true).map(|ballot| ballot.held);
        assert_eq!(held(Some(id(7, 100))), Some(id(7, 100)));
        assert_eq!(held(Some(id(7, 98))), Some(id(7, 98)), "it lacks the last ones");
        assert_eq!(held(Some(id(6, 98))), None, "another leader's, which may have been replaced");
        assert_eq!(held(None), None);
        assert_eq!(ballot(Some(id(7, 100)), false), None, "it promised nothing");
    }

    #[test]
    fn ballot_applies_only_to_its_leadership_and_start() {
        let ballot = ballot(Some(id(7, 100)), true).unwrap();
        let elected = Vote::new_committed(8, 2);
        assert_eq!(ballot.held_under(&elected, 5), Some(id(7, 100)));
        assert_eq!(ballot.held_under(&elected, 6), None, "it has started again");
        assert_eq!(ballot.held_under(&Vote::new_committed(9, 2), 5), None);
        assert_eq!(ballot.held_under(&Vote::new_committed(8, 3), 5), None);
    }
}
