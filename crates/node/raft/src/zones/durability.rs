//! Computes which entries are as durable as the replication mode requires, and so may be
//! acknowledged.

use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::id::Revision;
use twinkeep_core::replication::{Durability, Mode};

use super::View;
use crate::replication::Applied;

/// Replicas outside the leader's zone that an acknowledgement waits for, while that many voters
/// respond there. With two, losing that zone together with one rolled-back disk loses no write.
const COPIES_OUTSIDE: usize = 2;

/// What the leader may acknowledge now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurabilityStatus {
    /// The last entry that is durable enough; `None` while none is.
    pub durable: Option<u64>,
    /// The durability of entries up to `durable`.
    pub durability: Durability,
    /// The revision of the mode under which this was computed.
    pub revision: Option<Revision>,
    /// Whether every zone holds every write ever acknowledged, and will until the mode changes.
    /// This is what a sync lease promises.
    pub is_complete: bool,
}

impl DurabilityStatus {
    /// The status of a leader that has not yet applied its voters' records.
    pub(crate) const UNKNOWN: Self = Self {
        durable: None,
        durability: Durability::SingleZone,
        revision: None,
        is_complete: false,
    };
}

/// Computes the status from the mode and the voters' match indexes.
///
/// Entries after the leader's applied index are excluded, since they may not be committed.
pub fn evaluate_durability(view: &View, applied: &Applied) -> DurabilityStatus {
    let revision = applied.revision;
    if is_off(Guarantee::Gate) {
        let durability = Durability::EveryZone;
        return DurabilityStatus { durable: view.applied, durability, revision, is_complete: true };
    }
    // A lease binds this leader even after the zone's last voter was demoted.
    let leased = view.leased.iter().map(|zone| view.held_in(zone)).fold(view.applied, Ord::min);
    if applied.mode != Mode::Sync {
        let durability = Durability::SingleZone;
        return DurabilityStatus { durable: leased, durability, revision, is_complete: false };
    }
    let every_zone = view.other_zones().into_iter().map(|zone| view.held_in(zone)).min();
    let mut outside: Vec<_> =
        view.others.iter().filter(|voter| voter.zone != view.own_zone).collect();
    outside.sort_unstable_by_key(|voter| std::cmp::Reverse(voter.matched));
    let responsive = outside.iter().filter(|voter| voter.is_responsive(view)).count();
    let copies = COPIES_OUTSIDE.min(responsive);
    let durability = match copies {
        COPIES_OUTSIDE => Durability::EveryZone,
        0 => Durability::SingleZone,
        _ => Durability::SingleCopyOutside,
    };
    let outside = copies.checked_sub(1).map(|last| outside[last].matched);
    // Writes acknowledged while a zone was not required, or had no voter, precede the entry that
    // made it required. A previous leader may also have marked a zone unavailable in an entry that
    // is not applied here yet.
    let required_since = applied.mode_index.max(view.membership_index);
    let is_complete =
        view.has_applied_own_term && every_zone.is_none_or(|held| held >= Some(required_since));
    let durable = [every_zone, outside].into_iter().flatten().fold(leased, Ord::min);
    DurabilityStatus { durable, durability, revision, is_complete }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::zones::testing::{NOW, view, voter};
    use crate::zones::{Progress, SILENCE_MAX};

    fn applied(mode: Mode) -> Applied {
        Applied {
            is_initialized: true,
            mode,
            revision: None,
            since_ms: 0,
            mode_index: 0,
            usable_up_to: 0,
            freshness_lease: Duration::ZERO,
            leadership: Default::default(),
            leadership_revision: None,
            as_of: 0,
        }
    }

    fn status(view: &View) -> (Option<u64>, Durability) {
        let status = evaluate_durability(view, &applied(Mode::Sync));
        (status.durable, status.durability)
    }

    #[test]
    fn ack_waits_for_the_other_zone_though_a_majority_holds_the_entry() {
        // a1, a2 and the witness are a majority.
        assert_eq!(status(&view([100, 70, 60, 100])), (Some(70), Durability::EveryZone));
        assert_eq!(status(&view([100, 60, 90, 100])), (Some(90), Durability::EveryZone));
    }

    #[test]
    fn ack_waits_for_two_copies_outside_the_leaders_zone() {
        assert_eq!(status(&view([100, 100, 50, 60])), (Some(60), Durability::EveryZone));
        assert_eq!(status(&view([0, 100, 100, 0])), (Some(100), Durability::EveryZone));
    }

    #[test]
    fn single_voter_outside_is_enough_and_is_reported() {
        let mut view = view([100, 100, 50, 60]);
        view.others[2].silent_for = Some(SILENCE_MAX);
        assert_eq!(status(&view), (Some(60), Durability::EveryZone));
        view.others[3].silent_for = Some(SILENCE_MAX);
        assert_eq!(status(&view), (Some(100), Durability::SingleCopyOutside));
    }

    #[test]
    fn witness_that_responds_but_stays_behind_is_not_waited_for() {
        let mut view = view([0; 4]);
        view.others = vec![voter("b", 100, NOW), voter("w", 60, NOW)];
        view.others[1].progress = Progress::LeftOut;
        assert_eq!(status(&view), (Some(100), Durability::SingleCopyOutside));
    }

    #[test]
    fn zone_with_a_lease_is_waited_for_even_without_voters() {
        let mut view = view([100; 4]);
        view.others.retain(|voter| voter.zone == view.own_zone);
        view.leased = vec![view.own_zone.clone()];
        assert_eq!(status(&view).0, Some(100));
        view.leased.push("b".parse().unwrap());
        assert_eq!(status(&view).0, None);
    }

    #[test]
    fn silent_zone_blocks_acks_until_the_mode_changes() {
        let mut view = view([100, 40, 30, 100]);
        for voter in &mut view.others[1..3] {
            voter.silent_for = Some(2 * SILENCE_MAX);
        }
        assert_eq!(status(&view).0, Some(40));
        let mode = Mode::Degraded { zone: "b".parse().unwrap() };
        let status = evaluate_durability(&view, &applied(mode));
        assert_eq!((status.durable, status.durability), (Some(100), Durability::SingleZone));
    }

    #[test]
    fn recovering_zone_is_not_required_yet() {
        let mode = Mode::Recovering { zone: "b".parse().unwrap(), target: 100 };
        let status = evaluate_durability(&view([100, 100, 100, 100]), &applied(mode));
        assert_eq!(status.durability, Durability::SingleZone);
    }

    #[test]
    fn zones_are_complete_once_they_hold_the_entry_that_requires_them() {
        let complete = |mode, mode_index| {
            let applied = Applied { mode_index, ..applied(mode) };
            evaluate_durability(&view([100, 70, 60, 100]), &applied).is_complete
        };
        assert!(complete(Mode::Sync, 0));
        assert!(complete(Mode::Sync, 70));
        assert!(!complete(Mode::Sync, 71));
        let new_voters = View { membership_index: 71, ..view([100, 70, 60, 100]) };
        assert!(!evaluate_durability(&new_voters, &applied(Mode::Sync)).is_complete);
        assert!(!complete(Mode::Recovering { zone: "b".parse().unwrap(), target: 1 }, 0));
        let fresh = View { has_applied_own_term: false, ..view([100, 70, 60, 100]) };
        assert!(
            !evaluate_durability(&fresh, &applied(Mode::Sync)).is_complete,
            "a zone may have been marked unavailable"
        );
    }

    #[test]
    fn new_leader_waits_for_voters_that_had_no_time_to_respond() {
        let mut view = view([100, 100, 50, 60]);
        view.others.iter_mut().for_each(|voter| voter.silent_for = None);
        view.led_for = Duration::from_millis(10);
        assert_eq!(status(&view), (Some(60), Durability::EveryZone));
    }

    #[test]
    fn nothing_is_durable_before_the_other_zone_has_responded() {
        let mut view = view([100; 4]);
        view.others.iter_mut().for_each(|voter| voter.matched = None);
        assert_eq!(status(&view).0, None);
    }

    #[test]
    fn one_node_per_zone_waits_for_both_others() {
        let mut view = view([0; 4]);
        view.others = vec![voter("b", 80, NOW), voter("w", 90, NOW)];
        assert_eq!(status(&view), (Some(80), Durability::EveryZone));
    }

    #[test]
    fn cluster_of_one_zone_has_nobody_to_wait_for() {
        let mut view = view([0; 4]);
        view.others = vec![voter("a", 10, NOW)];
        assert_eq!(status(&view), (Some(100), Durability::SingleZone));
        view.others.clear();
        assert_eq!(status(&view), (Some(100), Durability::SingleZone));
    }

    #[test]
    fn only_voter_outside_is_no_second_copy() {
        let mut view = view([0; 4]);
        view.others = vec![voter("a", 10, NOW), voter("b", 80, NOW)];
        assert_eq!(status(&view), (Some(80), Durability::SingleCopyOutside));
    }

    #[test]
    fn entry_that_is_not_applied_is_not_acknowledged() {
        let mut view = view([200; 4]);
        view.applied = Some(150);
        assert_eq!(status(&view).0, Some(150));
    }
}
