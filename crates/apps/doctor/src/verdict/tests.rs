use twinkeep_core::health::{BrokenLink, Disk, LinkFault, NodeReadiness, Survey};

use super::*;
use crate::mode::Mode;

fn up(id: u64, zone: &str) -> Member {
    Member {
        id,
        label: id.to_string(),
        zone: zone.to_owned(),
        is_witness: false,
        is_voter: true,
        is_promotion_pending: false,
        is_up: Some(true),
        own: Some(OwnState::default()),
    }
}

fn down(id: u64, zone: &str) -> Member {
    Member { is_up: Some(false), own: None, ..up(id, zone) }
}

fn reporting(id: u64, zone: &str, change: fn(&mut NodeReadiness)) -> Member {
    let mut own = OwnState::default();
    change(&mut own.readiness);
    Member { own: Some(own), ..up(id, zone) }
}

fn sealed(id: u64, zone: &str) -> Member {
    reporting(id, zone, |own| own.is_sealed = true)
}

fn witness(is_up: Option<bool>) -> Member {
    Member { is_witness: true, is_up, own: None, ..up(5, "w") }
}

/// Returns 2+2+1 voters with these nodes in zone b.
fn with_zone_b(three: Member, four: Member) -> Vec<Member> {
    vec![up(1, "a"), up(2, "a"), three, four, witness(Some(true))]
}

fn five() -> Vec<Member> {
    with_zone_b(up(3, "b"), up(4, "b"))
}

fn judge(members: Vec<Member>, survey: &Survey, change: impl Fn(&mut Observed<'_>)) -> Verdict {
    let mut cluster = Observed {
        members,
        survey,
        has_leader: true,
        is_single_zone: false,
        majority_zone: None,
        mode: Mode::Sync,
        mode_since: None,
    };
    change(&mut cluster);
    Verdict::of(&cluster)
}

fn verdict_with(members: Vec<Member>, change: impl Fn(&mut Observed<'_>)) -> Verdict {
    judge(members, &Survey::default(), change)
}

fn verdict(members: Vec<Member>) -> Verdict {
    verdict_with(members, |_| {})
}

#[track_caller]
fn assert_is(verdict: &Verdict, level: Severity, summary: &str) {
    assert_eq!((verdict.level, &*verdict.summary), (level, summary));
}

#[test]
fn cluster_that_may_lose_any_zone_is_healthy_and_its_json_has_four_fields() {
    let expected = serde_json::json!({
        "level": "HEALTHY",
        "keys_usable": true,
        "writes_work": true,
        "summary": "every node is up, and any one zone may be lost",
    });
    assert_eq!(serde_json::to_value(verdict(five())).unwrap(), expected);
}

#[test]
fn partial_failures_are_named_with_the_resulting_risk() {
    let link = BrokenLink { from: 3, to: 5, is_mutual: false, fault: LinkFault::Down };
    let none = Survey::default;
    let cases = [
        (
            Survey { links: vec![link], ..none() },
            "the link from node 3 to node 5 is down; writes would stop without zone a",
        ),
        (
            Survey { lagging: [5].into(), ..none() },
            "slow disk or link: 5; writes would stop without zone a or b",
        ),
        (
            Survey { disks: [(2, Disk::Hung)].into(), stale: [2].into(), ..none() },
            "the disk of node 2 hangs; stale: 2; writes would stop without zone b",
        ),
    ];
    for (survey, expected) in cases {
        assert_is(&judge(five(), &survey, |_| {}), Severity::Degraded, expected);
    }
    let blocked = judge(five(), &Survey { are_writes_blocked: true, ..none() }, |_| {});
    assert_is(&blocked, Severity::Down, "no leader has a working majority");
    assert!(blocked.service.keys_usable);
}

#[test]
fn zone_that_has_the_majority_by_design_is_no_fault_and_is_named() {
    let with = |third| vec![up(1, "a"), up(2, "a"), third];
    let by_design = |third| verdict_with(with(third), |all| all.majority_zone = Some("a"));
    let expected = "every node is up; without a third site, writes stop if zone a is lost";
    assert_is(&by_design(up(3, "b")), Severity::Healthy, expected);
    assert_is(&by_design(down(3, "b")), Severity::Degraded, "silent: 3");
    assert_is(&verdict(with(up(3, "b"))), Severity::Degraded, "writes would stop without zone a");
}

#[test]
fn single_zone_is_healthy_unless_it_has_two_voters() {
    for (count, level, start) in [
        (1, Severity::Healthy, "a single node"),
        (2, Severity::Degraded, "writes would stop without either"),
        (3, Severity::Healthy, "every node is up, and any one node may be lost, but not zone a"),
    ] {
        let members = (1..=count).map(|id| up(id, "a")).collect();
        let found = verdict_with(members, |all| all.is_single_zone = true);
        assert!(found.level == level && found.summary.starts_with(start), "{found:?}");
    }
}

#[test]
fn unreachable_and_sealed_nodes_are_named_with_the_resulting_risk() {
    let found = verdict(with_zone_b(sealed(3, "b"), down(4, "b")));
    assert_is(&found, Severity::Degraded, "silent: 4; sealed: 3; writes would stop without zone a");
    assert_eq!(found.zone_not_serving.as_deref(), Some("b"));
    let found = verdict(with_zone_b(sealed(3, "b"), sealed(4, "b")));
    assert_is(&found, Severity::Degraded, "sealed: 3, 4; no key could be used without zone a");
}

/// The leader counts nodes as reachable for one more second.
#[test]
fn lost_zone_is_reported_before_the_leader_notices() {
    let silent = |id| Member { own: None, ..up(id, "b") };
    let found = verdict(with_zone_b(silent(3), silent(4)));
    let expected = "not responding to callers: 3, 4; no key could be used without zone a";
    assert_is(&found, Severity::Degraded, expected);
    assert_eq!(found.zone_not_serving, None);
}

#[test]
fn cluster_without_a_leader_or_an_unsealed_node_is_down() {
    assert_is(&verdict_with(five(), |all| all.has_leader = false), Severity::Down, "no leader");
    let found = verdict(vec![sealed(1, "a")]);
    assert_eq!((found.level, found.outage), (Severity::Down, Some(Outage::AllSealed)));
    assert!(found.summary.contains("twinkeep unseal"), "{found:?}");
}

#[test]
fn node_that_is_not_ready_uses_no_keys() {
    let obstacles: [fn(&mut NodeReadiness); 4] = [
        |own| own.is_unconfirmed = true,
        |own| own.needs_migration = true,
        |own| own.is_audit_blocked = true,
        |own| own.is_disk_hung = true,
    ];
    let stale = OwnState { has_grace_ended: true, ..OwnState::default() };
    let nodes = obstacles.map(|obstacle| reporting(1, "a", obstacle));
    for node in nodes.into_iter().chain([Member { own: Some(stale), ..up(1, "a") }]) {
        let found = verdict(vec![node]);
        assert_eq!(found.service, Service { keys_usable: false, writes_work: false });
        assert!(found.summary.starts_with("no node can use keys: see `twinkeep doctor`"));
    }
}

/// A leader that has lost its majority still reports itself as the leader.
#[test]
fn leader_without_a_majority_does_not_hide_that_writes_have_stopped() {
    let mut members = with_zone_b(down(3, "b"), down(4, "b"));
    assert_eq!(verdict(members.clone()).level, Severity::Degraded);
    members[4] = witness(Some(false));
    let expected = "no majority: 2 of 5 voters are up and 3 are needed; silent: 3, 4, 5";
    assert_is(&verdict(members.clone()), Severity::Down, expected);
    members[2] = up(3, "b");
    assert_eq!(verdict(members).level, Severity::Degraded, "three of five are enough");
}

#[test]
fn unsealed_learner_does_not_make_writes_work() {
    let found = verdict(vec![sealed(1, "a"), Member { is_voter: false, ..up(2, "a") }]);
    assert_eq!((found.outage, found.service.keys_usable), (Some(Outage::NoUnsealedVoter), true));
}

#[test]
fn pending_promotion_of_a_lost_node_is_no_outage() {
    let promoted = Member { is_voter: false, is_promotion_pending: true, ..down(2, "a") };
    let found = verdict_with(vec![up(1, "a"), promoted], |all| all.is_single_zone = true);
    assert_is(&found, Severity::Degraded, "silent: 2; promotion pending: 2");
}

#[test]
fn zone_that_writes_do_not_wait_for_is_named() {
    let in_mode = |mode: Mode| verdict_with(five(), |all| all.mode = mode.clone());
    assert_is(&in_mode(Mode::Recovering("b".to_owned())), Severity::Degraded, "b is catching up");
    let expected = "writes are committed without b; the zone is up: `twinkeep zone undrain b` ends \
                    its probation";
    assert_is(&in_mode(Mode::Degraded("b".to_owned())), Severity::Degraded, expected);
}

#[test]
fn unknown_nodes_count_against_the_majority_only_without_a_leader() {
    let mut members = five();
    members[4] = witness(None);
    assert_is(&verdict(members.clone()), Severity::Degraded, "status unknown: 5");
    members[1..4].iter_mut().for_each(|node| (node.is_up, node.own) = (None, None));
    assert!(verdict(members.clone()).service.writes_work);
    let outage = verdict_with(members, |all| all.has_leader = false).outage;
    assert_eq!(outage, Some(Outage::NoMajority { up: 2, all: 5, needed: 3 }));
}
