//! Computes which entries may be acknowledged, and how durable each of them is.

use std::cmp::Reverse;
use std::time::Duration;

use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::id::Revision;
use twinkeep_core::name::ZoneName;
use twinkeep_core::replication::{Durability, Mode};

use super::{View, Voter};
use crate::replication::Applied;
use crate::timing::SYNC_LEASE;

/// Replicas outside the leader's zone that an acknowledgement waits for, while that many voters
/// keep up there. With two, losing that zone together with one rolled-back disk loses no write.
const COPIES_OUTSIDE: usize = 2;

/// What the leader may acknowledge now. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurabilityStatus {
    /// The last entry that waits for no further copy.
    pub released: Option<u64>,
    /// The last entries that are in every zone, with one and with two copies outside the leader's.
    in_every_zone: [Option<u64>; COPIES_OUTSIDE],
    /// The revision of the mode under which this was computed.
    pub revision: Option<Revision>,
}

impl DurabilityStatus {
    /// Returns the durability with which an entry is acknowledged; `None` while it must wait.
    #[must_use]
    pub fn of(&self, index: u64) -> Option<Durability> {
        let durability = match self.in_every_zone.map(|last| last >= Some(index)) {
            [_, true] => Durability::EveryZone,
            [true, false] => Durability::SingleCopyOutside,
            [false, false] => Durability::SingleZone,
        };
        (self.released >= Some(index)).then_some(durability)
    }
}

/// Computes the status from the mode and the voters' match indexes.
///
/// Entries after the leader's applied index are excluded, since they may not be committed.
#[must_use]
pub fn evaluate_durability(view: &View, applied: &Applied) -> DurabilityStatus {
    let revision = applied.revision;
    if is_off(Guarantee::Gate) {
        let in_every_zone = [view.applied; COPIES_OUTSIDE];
        return DurabilityStatus { released: view.applied, in_every_zone, revision };
    }
    let held_in_all = |zones: &mut dyn Iterator<Item = &ZoneName>| {
        zones.map(|zone| view.held_in(zone)).fold(view.applied, Ord::min)
    };
    // A lease binds this leader in any mode, and even after the zone's last voter was demoted.
    let leased = held_in_all(&mut view.leased.iter());
    if applied.mode != Mode::Sync {
        return DurabilityStatus { released: leased, revision, ..DurabilityStatus::default() };
    }
    let zones = view.other_zones();
    let mut outside: Vec<_> =
        view.others.iter().filter(|voter| voter.zone != view.own_zone).collect();
    outside.sort_unstable_by_key(|voter| Reverse(voter.matched));
    let with_copies = |count: usize| match count.checked_sub(1) {
        Some(last) => outside.get(last).and_then(|voter| voter.matched),
        None => view.applied,
    };
    let is_awaited = |voter: &Voter| !applied.has_watermark || !voter.wait_left.is_zero();
    let mut awaited_zones = zones.iter().copied().filter(|zone| view.data_in(zone).any(is_awaited));
    let awaited = outside.iter().filter(|v| v.is_responsive(view) && is_awaited(v)).count();
    // Only a change of the mode gives up the last copy outside.
    let copies = awaited.clamp(usize::from(!zones.is_empty()), COPIES_OUTSIDE);
    let released = leased.min(held_in_all(&mut awaited_zones)).min(with_copies(copies));
    let held = held_in_all(&mut zones.iter().copied());
    let in_every_zone = [1, COPIES_OUTSIDE].map(|count| held.min(with_copies(count)));
    DurabilityStatus { released, in_every_zone, revision }
}

/// Returns the zones that may get a sync lease, each with the time that writes would still wait for
/// it. `acknowledged` must cover every write that any leader has acknowledged.
pub fn complete_zones<'a>(
    view: &'a View,
    mode: &Mode,
    acknowledged: u64,
) -> impl Iterator<Item = (&'a ZoneName, Duration)> {
    let wait_left = |zone| view.data_in(zone).map(|voter| voter.wait_left).max();
    let others = view.other_zones().into_iter();
    let others = others.filter_map(move |zone| Some((zone, wait_left(zone)?)));
    let is_sync = *mode == Mode::Sync;
    others.chain([(&view.own_zone, SYNC_LEASE)]).filter(move |(zone, _)| {
        is_sync && (view.held_in(zone) >= Some(acknowledged) || is_off(Guarantee::Gate))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Replication;
    use crate::zones::testing::{NOW, view, voter};
    use crate::zones::{Progress, SILENCE_MAX};

    fn applied(mode: Mode) -> Applied {
        Applied { mode, has_watermark: true, ..Replication::default().applied().borrow().clone() }
    }

    /// Returns the last released entry and its durability.
    fn status_in(mode: Mode, view: &View) -> (Option<u64>, Durability) {
        let status = evaluate_durability(view, &applied(mode));
        let durability = status.released.and_then(|last| status.of(last));
        (status.released, durability.unwrap_or(Durability::SingleZone))
    }

    fn status(view: &View) -> (Option<u64>, Durability) {
        status_in(Mode::Sync, view)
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
        view.others[3].wait_left = Duration::ZERO;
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
    fn overdue_zone_is_not_waited_for_and_each_entry_has_its_own_label() {
        let mut view = view([100, 40, 30, 100]);
        view.others[1].wait_left = Duration::ZERO;
        assert_eq!(status(&view).0, Some(40), "the zone's other voter may still respond");
        view.others[2].wait_left = Duration::ZERO;
        let status = evaluate_durability(&view, &applied(Mode::Sync));
        let labels = [40, 41, 100, 101].map(|index| status.of(index));
        let single_zone = Some(Durability::SingleZone);
        assert_eq!(labels, [Some(Durability::EveryZone), single_zone, single_zone, None]);
        let older = Applied { has_watermark: false, ..applied(Mode::Sync) };
        assert_eq!(evaluate_durability(&view, &older).released, Some(40));
    }

    #[test]
    fn last_copy_outside_is_waited_for_until_the_mode_changes() {
        let mut view = view([0; 4]);
        view.others = vec![voter("a", 100, NOW), voter("b", 40, NOW)];
        view.others[1].wait_left = Duration::ZERO;
        assert_eq!(status(&view).0, Some(40));
        let mode = Mode::Degraded { zone: "b".parse().unwrap() };
        assert_eq!(status_in(mode, &view), (Some(100), Durability::SingleZone));
    }

    #[test]
    fn recovering_zone_is_not_required_yet() {
        let mode = Mode::Recovering { zone: "b".parse().unwrap(), target: 100 };
        assert_eq!(status_in(mode, &view([100; 4])), (Some(100), Durability::SingleZone));
    }

    #[test]
    fn zone_is_complete_while_it_holds_every_acknowledged_entry() {
        let view = view([100, 70, 60, 100]);
        let complete = |mode, acknowledged| {
            let zones = complete_zones(&view, &mode, acknowledged);
            zones.map(|(zone, _)| zone.as_str()).collect::<String>()
        };
        assert_eq!([complete(Mode::Sync, 70), complete(Mode::Sync, 71)], ["ba", "a"]);
        assert_eq!(complete(Mode::Recovering { zone: "b".parse().unwrap(), target: 1 }, 0), "");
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
