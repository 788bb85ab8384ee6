use super::*;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::timing::TimingProfile;
use twinkeep_testkit::records::node_record;

fn node(id: u64, zone: &str) -> NodeRecord {
    let mut record = node_record(id);
    record.placement.zone = zone.parse().unwrap();
    record
}

fn reading(at: Instant, clock_ahead_ms: i64) -> PeerInfo {
    PeerInfo {
        health: Default::default(),
        own_unix_ms: 0,
        at,
        round_trip: Duration::ZERO,
        clock_ahead_ms,
        applied_index: None,
        snapshot: None,
        version: String::new(),
        is_sealed: false,
        is_on_probation: false,
        cluster_version_max: ClusterVersion::NEWEST,
        timing_profile: TimingProfile::Default,
        machine: None,
        report: bytes::Bytes::new(),
    }
}

/// Checks against the other node of the leader's zone a and two nodes of zone b. Each pair is a
/// clock offset in milliseconds and the age of the reading in seconds.
fn check(offsets: [(i64, u64); 3]) -> Result<(), ClockUnconfirmed> {
    let now = Instant::now() + Duration::from_secs(60);
    let peer_infos = offsets.map(|(ahead, age)| reading(now - Duration::from_secs(age), ahead));
    agreement(others().iter(), &(2..).zip(peer_infos).collect(), now)
}

/// The data nodes other than the leader, which is node 1 of zone a.
fn others() -> [NodeRecord; 3] {
    [node(2, "zone-a"), node(3, "zone-b"), node(4, "zone-b")]
}

fn disagreement(zone: &str) -> Result<(), ClockUnconfirmed> {
    Err(ClockUnconfirmed::Zone(zone.parse().unwrap()))
}

#[test]
fn one_agreeing_node_of_a_zone_is_enough() {
    assert_eq!(check([(0, 0), (4_999, 0), (60_000, 0)]), Ok(()));
    assert_eq!(check([(0, 0), (60_000, 0), (-5_000, 0)]), Ok(()));
    // Its own zone's other node is down.
    assert_eq!(check([(60_000, 4), (60_000, 0), (-5_000, 0)]), Ok(()));
}

#[test]
fn a_zone_that_disagrees_stops_the_clock() {
    assert_eq!(check([(0, 0), (5_001, 0), (-60_000, 0)]), disagreement("zone-b"));
    // The node that would agree has not been heard for too long.
    assert_eq!(check([(0, 0), (0, 4), (6_000, 1)]), disagreement("zone-b"));
    assert_eq!(check([(5_001, 0), (0, 0), (0, 0)]), disagreement("zone-a"));
}

#[test]
fn an_unreachable_zone_is_ignored() {
    assert_eq!(check([(0, 0), (60_000, 4), (60_000, 10)]), Ok(()));
    assert_eq!(check([(60_000, 4), (0, 0), (0, 0)]), Ok(()));
}

/// Otherwise a leader that is years ahead would advance the clock while the other zone is down, and
/// all later batches of the other nodes would be refused as expired.
#[test]
fn peer_in_the_same_zone_stops_a_wrong_clock_while_the_other_zone_is_down() {
    assert_eq!(check([(-60_000, 0), (0, 4), (0, 10)]), disagreement("zone-a"));
}

#[test]
fn clock_that_nobody_confirms_is_not_proposed() {
    // All readings are too old.
    assert_eq!(check([(0, 4), (0, 4), (0, 10)]), Err(ClockUnconfirmed::NoPeer));
    // A fresh leader has read nothing yet.
    let unread = agreement(others().iter(), &BTreeMap::new(), Instant::now());
    assert_eq!(unread, Err(ClockUnconfirmed::NoPeer));
}

#[test]
fn sole_data_node_needs_no_agreement() {
    assert_eq!(agreement(std::iter::empty(), &BTreeMap::new(), Instant::now()), Ok(()));
}

#[test]
fn clock_advances_once_a_second_old_and_never_before_initialization() {
    assert!(!is_stale(10_000, 11_000));
    assert!(is_stale(10_000, 11_001));
    assert!(!is_stale(10_000, 5_000), "this clock is behind");
    assert!(!is_stale(0, 11_001));
}
