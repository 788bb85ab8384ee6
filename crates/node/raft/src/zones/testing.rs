//! Views shared by the tests of this module.

use std::time::Duration;

use super::{Progress, View, Voter};
use crate::timing::{SYNC_LEASE, Timing};

pub(crate) const NOW: Option<Duration> = Some(Duration::ZERO);

pub(crate) fn voter(zone: &str, matched: u64, silent_for: Option<Duration>) -> Voter {
    let zone: twinkeep_core::name::ZoneName = zone.parse().unwrap();
    let (is_data, progress) = (zone.as_str() != "w", Progress::KeepingUp);
    Voter { is_data, zone, matched: Some(matched), silent_for, progress, wait_left: SYNC_LEASE }
}

/// The view of a long-established leader in zone a. `matched` is for a2, b1, b2 and the witness.
pub(crate) fn view(matched: [u64; 4]) -> View {
    let zones = ["a", "b", "b", "w"];
    let others = zones.iter().zip(matched).map(|(zone, matched)| voter(zone, matched, NOW));
    View {
        own_zone: "a".parse().unwrap(),
        others: others.collect(),
        applied: Some(100),
        applied_in_term: Some(100),
        last_index: 100,
        led_for: Duration::from_secs(60),
        first_response_timeout: Timing::DEFAULT.first_response,
        has_lost_quorum: false,
        leased: Vec::new(),
    }
}
