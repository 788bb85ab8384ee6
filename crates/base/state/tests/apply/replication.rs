//! The replication mode and the marker.

use super::*;
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::record::ReplicationRecord;
use twinkeep_core::replication::{Mode, usable_up_to};

fn mode(to: Mode, expected: Option<u64>) -> Command {
    let expected = expected.map(|revision| Revision::new(revision).unwrap());
    Command::SetReplicationMode { to, expected }
}

fn degraded(zone: &str) -> Mode {
    Mode::Degraded { zone: zone.parse().unwrap() }
}

fn durable(upto: u64, judged_under: Option<u64>) -> Command {
    let judged_under = judged_under.map(|revision| Revision::new(revision).unwrap());
    Command::ZoneDurable { upto, judged_under }
}

fn usable(node: &Node) -> u64 {
    usable_up_to(&node.state).unwrap()
}

#[test]
fn marker_moves_forward_and_never_back() {
    let mut node = two_zones();
    let first = node.index;
    node.apply_one(create_key(1));
    assert_eq!(usable(&node), 0, "a new key waits for its marker");
    let created = node.index;
    applied(&mut node, durable(created, None));
    assert_eq!(usable(&node), created);
    applied(&mut node, durable(first, None));
    assert_eq!(usable(&node), created);
}

#[test]
fn marker_that_covers_itself_or_what_follows_is_refused() {
    let mut node = two_zones();
    for ahead in [1, 2, 1000] {
        let upto = node.index + ahead;
        let index = node.index + 1;
        assert_eq!(refusal(&mut node, durable(upto, None)), Refusal::MarkerAhead { upto, index });
    }
}

#[test]
fn marker_judged_under_another_mode_is_refused() {
    let mut node = two_zones();
    node.apply_one(create_key(1));
    let created = node.index;
    applied(&mut node, mode(degraded("b"), None));
    let found = Some(Revision::FIRST);
    let stale = Refusal::RevisionMismatch { expected: None, found };
    assert_eq!(refusal(&mut node, durable(created, None)), stale);
    applied(&mut node, durable(created, Some(1)));
    assert_eq!(usable(&node), created);
}

#[test]
fn lost_zone_catches_up_before_it_is_required() {
    let mut node = two_zones();
    applied(&mut node, mode(degraded("b"), None));
    let early = refusal(&mut node, mode(Mode::Sync, Some(1)));
    assert!(matches!(early, Refusal::IllegalMode { .. }), "{early:?}");
    let target = node.index;
    applied(&mut node, mode(Mode::Recovering { zone: "b".parse().unwrap(), target }, Some(1)));
    applied(&mut node, mode(Mode::Sync, Some(2)));
    let record = ReplicationRecord::load(&node.state, &()).unwrap().unwrap();
    assert_eq!((record.mode, record.revision.get()), (Mode::Sync, 3));
}

#[test]
fn mode_is_changed_at_the_revision_that_was_seen() {
    let mut node = two_zones();
    applied(&mut node, mode(degraded("b"), None));
    let found = Some(Revision::FIRST);
    let raced = Refusal::RevisionMismatch { expected: None, found };
    assert_eq!(refusal(&mut node, mode(degraded("a"), None)), raced);
}

#[test]
fn zone_without_voting_data_and_the_last_zone_cannot_be_lost() {
    let mut node = two_zones();
    for zone in ["w", "nowhere"] {
        let refused = refusal(&mut node, mode(degraded(zone), None));
        assert!(matches!(refused, Refusal::IllegalMode { .. }), "{zone}: {refused:?}");
    }
    let mut alone = Node::initialized();
    let refused = refusal(&mut alone, mode(degraded("a"), None));
    assert!(matches!(refused, Refusal::IllegalMode { .. }), "{refused:?}");
}

fn create_key_with(id: u8, when_stale: Option<WhenStale>) -> Command {
    let Command::CreateKey(mut new) = create_key(id) else { panic!("another command") };
    new.when_stale = when_stale;
    Command::CreateKey(new)
}

#[test]
fn stale_node_policy_of_a_key_is_recorded_and_bounded() {
    let mut node = two_zones();
    let closed = Some(WhenStale::FailClosed);
    assert!(matches!(node.apply_one(create_key_with(1, closed)), Outcome::Applied(_)));
    assert_eq!(node.key(1).when_stale, closed);
    let max = WhenStale::GRACE_SECONDS_MAX;
    let longest = Some(WhenStale::Grace { seconds: max });
    assert!(matches!(node.apply_one(create_key_with(2, longest)), Outcome::Applied(_)));
    let longer = Some(WhenStale::Grace { seconds: max + 1 });
    let what = "seconds of grace".to_owned();
    let too_long = Refusal::LimitReached { what, max: max.into() };
    assert_eq!(refusal(&mut node, create_key_with(3, longer)), too_long);
}

#[test]
fn raise_indexes_the_periods_of_keys_and_remembers_each_replaced_one() {
    use twinkeep_core::grace::{Extent, Periods};
    use twinkeep_core::lifecycle::LifecycleEdit;
    use twinkeep_core::state::{Read as _, Table};

    use super::secrets::{edit_key, raised, succeeds};

    let node = &mut raised(ClusterVersion::OLDEST_SERVED);
    succeeds(node, create_key_with(2, Some(WhenStale::Grace { seconds: 600 })));
    assert_eq!(node.state.scan(Table::Cluster, b"key-grace/", &[], 9).unwrap(), []);
    let expected = root::cluster(node).revision;
    succeeds(node, Command::RaiseVersion { to: ClusterVersion::NEWEST, expected });
    // For a node that has applied nothing, and for one that has applied everything.
    let seconds = |node: &Node, extent| {
        let periods = Periods::of(&node.state, extent).unwrap();
        [0, u64::MAX].map(|index| periods.after(index).as_secs())
    };
    let (first, second) = (Extent::key(&node.key(1)), Extent::key(&node.key(2)));
    assert_eq!([first, second].map(|key| seconds(node, key)), [[3600, 30], [600, 600]]);
    assert_eq!(seconds(node, Extent::Cluster), [3600, 600]);

    succeeds(node, edit_key(node, LifecycleEdit::SetGrace(Some(WhenStale::FailClosed))));
    assert_eq!(seconds(node, first), [3600, 0]);
    succeeds(node, Command::ForgetGrace { upto: u64::MAX });
    assert_eq!(seconds(node, first), [0, 0]);
    assert_eq!(seconds(node, Extent::Instance(node.key(1).instance)), [600, 600]);
}

#[test]
fn node_stops_at_a_version_that_it_does_not_know() {
    let mut node = Node::initialized();
    let to = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
    let command = Command::RaiseVersion { to, expected: Revision::FIRST };
    let (signed, trust) = (node.signed_by(1, &node.key, vec![command]), node.trust());
    let index = node.index + 1;
    let applied = apply_entry(&mut node.state, index, &signed.to_bytes(), &trust, &RingVerifier);
    let fault = applied.unwrap_err().to_string();
    assert!(fault.contains("upgrade this node"), "{fault}");
}
