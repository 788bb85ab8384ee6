//! Computes which changes a recovery keeps and which it may lose, from the survivors' reports. No
//! I/O.
//!
//! While a zone holds a sync lease, the leader acknowledges no change without that zone. Every
//! change acknowledged before the end of the surviving zone's last known lease is therefore on one
//! of its data nodes. Later changes can only have been acknowledged after the zone was marked
//! unavailable. If all of the zone's voters survive, only those later changes can be missing.
//! Otherwise, an earlier change may have existed only on the lost voter.

use std::cmp::Reverse;

use serde::Serialize;
use twinkeep_cli_base::ui::output::time;

/// A data node of the surviving zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) node: u64,
    /// The end of its log: term, leader, index.
    pub(super) end: (u64, u64, u64),
    pub(super) is_voter: bool,
    /// Until when its zone is known to hold every acknowledged change; 0 if it does not know.
    pub(super) complete_until_ms: u64,
}

/// What would be kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Statement {
    /// The node that brings the state: the one with the newest log.
    pub(super) state_from: u64,
    /// Up to when nothing acknowledged is missing, milliseconds since 1970; 0 if nothing can be
    /// said.
    pub(super) complete_until_ms: u64,
    /// The same in words.
    pub(super) says: String,
}

impl Statement {
    /// Evaluates the survivors' logs. `missing` are the voters of their zones that do not survive.
    pub(super) fn of(candidates: &[Candidate], missing: &[u64], lost_zones: &str) -> Option<Self> {
        // Ties go to the first candidate, regardless of the order of the responses.
        let voters = candidates.iter().filter(|candidate| candidate.is_voter);
        let newest = voters.max_by_key(|candidate| (candidate.end, Reverse(candidate.node)))?;
        // Every lease is valid evidence, whichever node holds it.
        let until = candidates.iter().map(|candidate| candidate.complete_until_ms).max()?;
        if !missing.is_empty() || until == 0 {
            let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
            let why = match missing.as_slice() {
                [] => "no node in the zone has a record that the zone was in sync".to_owned(),
                [one] => format!(
                    "node {one} of the same zone is not a survivor, and may have the only copy of \
                     acknowledged changes"
                ),
                several => format!(
                    "nodes {} of the same zones are not survivors, and may have the only copy of \
                     acknowledged changes",
                    several.join(", ")
                ),
            };
            let says = format!(
                "Acknowledged changes may be lost, and it is not known which: {why}. The log of \
                 node {} is kept.",
                newest.node
            );
            return Some(Self { state_from: newest.node, complete_until_ms: 0, says });
        }
        let at = time(until);
        let says = format!(
            "Every change that was acknowledged up to {at} is kept. If {lost_zones} was lost by \
             then, nothing is lost. Otherwise, the changes acknowledged between {at} and the loss \
             may be lost: {lost_zones} may have continued without this zone."
        );
        Some(Self { state_from: newest.node, complete_until_ms: until, says })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(node: u64, end: (u64, u64, u64), complete_until_ms: u64) -> Candidate {
        Candidate { node, end, is_voter: true, complete_until_ms }
    }

    #[test]
    fn newest_log_is_that_of_the_latest_leader_and_then_the_longest() {
        let longer = candidate(3, (4, 1, 90), 5);
        let later = candidate(4, (5, 1, 80), 5);
        let told = Statement::of(&[longer.clone(), later.clone()], &[], "zone a").unwrap();
        assert_eq!(told.state_from, 4);
        let learner = Candidate { is_voter: false, ..later };
        assert_eq!(Statement::of(&[longer, learner], &[], "zone a").unwrap().state_from, 3);
        assert_eq!(Statement::of(&[], &[], "zone a"), None);
    }

    #[test]
    fn complete_zone_keeps_everything_up_to_its_last_lease() {
        let both = [candidate(3, (4, 1, 90), 1_800_000_000_250), candidate(4, (4, 1, 90), 7)];
        let told = Statement::of(&both, &[], "zone a").unwrap();
        assert_eq!(told.complete_until_ms, 1_800_000_000_250);
        assert!(
            told.says.starts_with("Every change that was acknowledged up to 2027-01-15"),
            "{}",
            told.says
        );
        assert!(told.says.contains("between 2027-01-15"), "{}", told.says);
    }

    #[test]
    fn partial_zone_guarantees_nothing() {
        let told = Statement::of(&[candidate(3, (4, 1, 90), 9)], &[4], "zone a").unwrap();
        assert_eq!(told.complete_until_ms, 0);
        assert!(told.says.contains("node 4 of the same zone is not a survivor"), "{}", told.says);
        let unknown = Statement::of(&[candidate(3, (4, 1, 90), 0)], &[], "zone a").unwrap();
        assert!(unknown.says.contains("no node in the zone has a record"), "{}", unknown.says);
    }
}
