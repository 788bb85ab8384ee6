//! Summarizes the cluster's health in one sentence: current faults, and the failures that it still
//! tolerates.

use serde::Serialize;
use twinkeep_core::health::{Disk, Survey, Voter};
use twinkeep_doctor::Service;

use super::replication::Replication;
use super::status::{Node, Zone};
use crate::ui::screen::Paint;

/// How the cluster is as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Health {
    /// The severity.
    pub(super) level: Level,
    #[serde(flatten)]
    pub(super) service: Service,
    /// What is wrong, or what is not known.
    pub(super) summary: String,
}

/// The severity of the cluster's faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Level {
    /// Every node is up, and any one zone may be lost that the cluster was set up to lose.
    Healthy,
    /// The cluster works, but needs attention.
    Degraded,
    /// No changes are possible, or no data node can use keys.
    Down,
}

impl Level {
    /// The colour that says it.
    pub(super) fn paint(self) -> Paint {
        match self {
            Self::Healthy => Paint::Good,
            Self::Degraded => Paint::Warning,
            Self::Down => Paint::Bad,
        }
    }
}

impl Health {
    /// Judges a cluster that is in one zone by design. Needing that zone is no fault.
    pub(super) fn of_single_zone(zones: &[Zone], survey: &Survey, leader_node_id: u64) -> Self {
        let zone = zones.first().map_or("", |zone| zone.zone.as_str());
        let health = Self::of(zones, survey, leader_node_id, zone, None);
        let nodes = zones.iter().flat_map(|zone| &zone.nodes);
        let (level, summary) = match nodes.filter(|node| node.votes()).count() {
            _ if health.level != Level::Healthy => return health,
            1 => (
                Level::Healthy,
                "a single node; it has no failover, and only a backup survives the loss of its \
                 disk"
                    .to_owned(),
            ),
            2 => (Level::Degraded, "writes would stop without either of the two voters".to_owned()),
            _ => (
                Level::Healthy,
                format!("every node is up, and any one node may be lost, but not zone {zone}"),
            ),
        };
        Self { level, summary, ..health }
    }

    /// `majority_zone` is the one that changes need by the cluster's set-up; empty where there is a
    /// third place.
    pub(super) fn of(
        zones: &[Zone],
        survey: &Survey,
        leader_node_id: u64,
        majority_zone: &str,
        replication: Option<&Replication>,
    ) -> Self {
        let all = || zones.iter().flat_map(|zone| &zone.nodes);
        let ids = |which: &dyn Fn(&Node) -> bool| {
            let ids: Vec<_> = all().filter(|node| which(node)).map(Node::label).collect();
            (!ids.is_empty()).then(|| ids.join(", "))
        };
        let sealed = |node: &Node| node.own.as_ref().is_some_and(|own| own.sealed);
        let label = |id: u64| ids(&|node| node.node_id == id).unwrap_or_else(|| id.to_string());
        let mut wrong = survey.faults(|_| true, label);
        wrong.extend(ids(&|node| node.is_up() == Some(false)).map(|ids| format!("silent: {ids}")));
        let lags =
            |node: &Node| survey.lagging.contains(&node.node_id) && node.is_up() != Some(false);
        wrong.extend(ids(&lags).map(|ids| format!("slow disk or link: {ids}")));
        let full = ids(&|node| survey.full.contains(&node.node_id));
        wrong.extend(full.map(|ids| format!("disk full: {ids}")));
        wrong.extend(ids(&sealed).map(|ids| format!("sealed: {ids}")));
        let unconfirmed = ids(&|node| node.own.as_ref().is_some_and(|own| own.disk_unconfirmed));
        let helps = if unconfirmed.is_none() && all().any(sealed) { "unseal" } else { "doctor" };
        wrong.extend(unconfirmed.map(|ids| format!("disk not confirmed: {ids}")));
        let unmigrated = ids(&|node| node.own.as_ref().is_some_and(|own| own.needs_migration));
        wrong.extend(unmigrated.map(|ids| {
            format!("serving no callers until `twinkeep cluster raise-version --socket`: {ids}")
        }));
        let promoted = ids(&|node| node.promotion_pending);
        wrong.extend(promoted.map(|ids| format!("promotion pending: {ids}")));
        let has_bad_disk = |node: &Node| survey.disks.contains_key(&node.node_id);
        let is_blocked = |node: &Node| node.own.as_ref().is_some_and(|own| own.audit_blocked);
        let blocked = ids(&|node| is_blocked(node) && !has_bad_disk(node));
        wrong.extend(blocked.map(|ids| format!("audit log accepts no records: {ids}")));
        let deaf = |node: &Node| {
            let is_missing = !node.is_witness() && node.own.is_none();
            is_missing && node.is_up() != Some(false) && !has_bad_disk(node)
        };
        wrong.extend(ids(&deaf).map(|ids| format!("not responding to callers: {ids}")));
        wrong.extend(
            ids(&|node| node.is_witness() && node.is_up().is_none())
                .map(|ids| format!("status unknown: {ids}")),
        );

        // A leader that lost its majority still reports itself as the leader.
        let minority = minority(zones);
        let is_open = |node: &Node| {
            node.own.as_ref().is_some_and(|own| own.uses_keys() && !own.audit_blocked)
                && survey.disks.get(&node.node_id) != Some(&Disk::Hung)
        };
        let keys_usable = all().any(is_open);
        let may_lead = |node: &Node| {
            let runs = node.votes() && node.is_up() != Some(false);
            runs && !node.is_witness() && !sealed(node)
        };
        let outage = match minority {
            _ if leader_node_id == 0 => Some("no leader".to_owned()),
            None if survey.are_writes_blocked => Some("no leader has a working majority".into()),
            None if keys_usable && !all().any(may_lead) => {
                Some("no running data voter is unsealed".to_owned())
            }
            minority => minority,
        };
        let writes_work = keys_usable && outage.is_none();
        if let Some(outage) = outage {
            wrong.insert(0, outage);
        } else {
            let stale = ids(&|node| survey.stale.contains(&node.node_id));
            wrong.extend(stale.map(|ids| format!("stale: {ids}")));
            let waiting = ids(&|node| survey.abstaining.contains(&node.node_id));
            wrong.extend(waiting.map(|ids| format!("not voting yet: {ids}")));
            let needed = zones.iter().filter(|zone| !survives(zones, survey, &zone.zone));
            let needed: Vec<_> = needed.map(|zone| zone.zone.as_str()).collect();
            if needed.iter().any(|zone| *zone != majority_zone) {
                wrong.push(format!("writes would stop without zone {}", needed.join(" or ")));
            }
            let using_keys = zones.iter().filter(|zone| zone.nodes.iter().any(is_open));
            if let [only] = using_keys.collect::<Vec<_>>()[..]
                && !needed.contains(&only.zone.as_str())
            {
                wrong.push(format!("no key could be used without zone {}", only.zone));
            }
        }
        let is_back = wrong.is_empty();
        wrong.extend(replication.and_then(Replication::problem));
        if let Some(waiting) = replication.filter(|mode| is_back && mode.mode == "DEGRADED") {
            let zone = &waiting.zone;
            wrong
                .push(format!("the zone is up: `twinkeep zone undrain {zone}` ends its probation"));
        }
        if !keys_usable {
            wrong.insert(0, format!("no node can use keys: see `twinkeep {helps}`"));
        }
        let level = match () {
            () if !writes_work => Level::Down,
            () if wrong.is_empty() => Level::Healthy,
            () => Level::Degraded,
        };
        let summary = match wrong.is_empty() {
            true if majority_zone.is_empty() => {
                "every node is up, and any one zone may be lost".to_owned()
            }
            true => format!(
                "every node is up; without a third site, writes stop if zone {majority_zone} is \
                 lost"
            ),
            false => wrong.join("; "),
        };
        Self { level, service: Service { keys_usable, writes_work }, summary }
    }
}

/// Describes the loss of quorum, if too many voters are unreachable.
fn minority(zones: &[Zone]) -> Option<String> {
    let voters = || zones.iter().flat_map(|zone| &zone.nodes).filter(|n| n.votes());
    let (all, silent) = (voters().count(), voters().filter(|n| n.is_up() == Some(false)).count());
    let (heard, needed) = (all - silent, all / 2 + 1);
    (heard < needed)
        .then(|| format!("no majority: {heard} of {all} voters are up and {needed} are needed"))
}

/// Whether the voters outside a zone are a majority with working disks and links.
fn survives(zones: &[Zone], survey: &Survey, lost: &str) -> bool {
    fn voters(zone: &Zone) -> impl Iterator<Item = &Node> {
        zone.nodes.iter().filter(|node| node.votes())
    }
    // A witness that nobody was asked about is taken for up: it is listed as not known.
    let left = zones.iter().filter(|zone| zone.zone != lost).flat_map(voters);
    let left = left.filter(|node| node.is_up().unwrap_or(node.is_witness()));
    let left = left.map(|node| Voter { id: node.node_id, can_lead: !node.is_witness() });
    survey.slack(&left.collect::<Vec<_>>(), zones.iter().flat_map(voters).count()).is_some()
}

#[cfg(test)]
mod tests {
    use twinkeep_core::health::{BrokenLink, LinkFault};

    use super::*;
    use crate::commands::cluster::diagram::tests::{node, zone};

    fn health_of(
        zones: &[Zone],
        leader: u64,
        majority_zone: &str,
        replication: Option<&Replication>,
    ) -> Health {
        Health::of(zones, &Survey::default(), leader, majority_zone, replication)
    }

    fn cluster(b: [Option<(bool, u64)>; 2]) -> Vec<Zone> {
        let up = Some((false, 42));
        vec![
            zone("a", vec![node(1, "DATA", up), node(2, "DATA", up)]),
            zone("b", vec![node(3, "DATA", b[0]), node(4, "DATA", b[1])]),
            zone("w", vec![node(5, "WITNESS", None)]),
        ]
    }

    #[test]
    fn cluster_that_may_lose_any_zone_is_healthy() {
        let up = Some((false, 42));
        let health = health_of(&cluster([up, up]), 1, "", None);
        assert_eq!(
            (health.level, health.summary.as_str()),
            (Level::Healthy, "every node is up, and any one zone may be lost")
        );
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
        let zones = cluster([Some((false, 42)); 2]);
        for (survey, expected) in cases {
            let health = Health::of(&zones, &survey, 1, "", None);
            assert_eq!((health.level, &*health.summary), (Level::Degraded, expected));
        }
        let health =
            Health::of(&zones, &Survey { are_writes_blocked: true, ..none() }, 1, "", None);
        assert_eq!((health.level, health.service.keys_usable), (Level::Down, true));
    }

    #[test]
    fn zone_that_has_the_majority_by_design_is_no_fault_and_is_named() {
        let up = Some((false, 42));
        let two_and_one = |b| {
            vec![
                zone("a", vec![node(1, "DATA", up), node(2, "DATA", up)]),
                zone("b", vec![node(3, "DATA", b)]),
            ]
        };
        let health = health_of(&two_and_one(up), 1, "a", None);
        assert_eq!(health.level, Level::Healthy);
        assert!(health.summary.ends_with("writes stop if zone a is lost"), "{}", health.summary);
        // Where nobody meant it, a vote is missing somewhere.
        let health = health_of(&two_and_one(up), 1, "", None);
        assert_eq!(health.summary, "writes would stop without zone a");
        let health = health_of(&two_and_one(None), 1, "a", None);
        assert_eq!((health.level, health.summary.as_str()), (Level::Degraded, "silent: 3"));
    }

    #[test]
    fn unreachable_and_sealed_nodes_are_named_with_the_resulting_risk() {
        let health = health_of(&cluster([Some((true, 42)), None]), 1, "", None);
        assert_eq!(health.level, Level::Degraded);
        assert_eq!(health.summary, "silent: 4; sealed: 3; writes would stop without zone a");
    }

    /// The leader counts nodes as reachable for one more second.
    #[test]
    fn lost_zone_is_reported_before_the_leader_notices() {
        let mut zones = cluster([None, None]);
        zones[1].nodes.iter_mut().for_each(|node| node.reachable = Some(true));
        let health = health_of(&zones, 1, "", None);
        assert_eq!(health.level, Level::Degraded);
        assert_eq!(
            health.summary,
            "not responding to callers: 3, 4; no key could be used without zone a"
        );
    }

    #[test]
    fn zone_that_alone_uses_keys_is_named() {
        let sealed = Some((true, 42));
        let health = health_of(&cluster([sealed, sealed]), 1, "", None);
        assert_eq!(health.level, Level::Degraded);
        assert_eq!(health.summary, "sealed: 3, 4; no key could be used without zone a");
    }

    #[test]
    fn cluster_without_a_leader_or_an_unsealed_node_is_down() {
        let up = Some((false, 42));
        assert_eq!(health_of(&cluster([up, up]), 0, "", None).level, Level::Down);
        let sealed = vec![zone("a", vec![node(1, "DATA", Some((true, 42)))])];
        let health = health_of(&sealed, 1, "", None);
        assert_eq!(health.level, Level::Down);
        assert!(health.summary.contains("twinkeep unseal"), "{}", health.summary);
    }

    #[test]
    fn node_with_an_unconfirmed_disk_does_not_count_as_serving() {
        let mut alone = node(1, "DATA", Some((false, 42)));
        alone.own.as_mut().unwrap().disk_unconfirmed = true;
        assert_eq!(
            health_of(&[zone("a", vec![alone])], 0, "", None).summary,
            "no node can use keys: see `twinkeep doctor`; no leader; disk not confirmed: 1"
        );
    }

    /// The leader that is left calls itself one, and said that changes *would* stop.
    #[test]
    fn leader_without_a_majority_does_not_hide_that_changes_have_stopped() {
        let up = Some((false, 42));
        let mut zones = cluster([None, None]);
        let health = health_of(&zones, 1, "", None);
        assert_eq!(health.level, Level::Degraded, "{}", health.summary);
        zones[2].nodes[0].reachable = Some(false);
        let health = health_of(&zones, 1, "", None);
        assert_eq!(health.level, Level::Down);
        let expected = "no majority: 2 of 5 voters are up and 3 are needed; silent: 3, 4, 5";
        assert_eq!(health.summary, expected);
        zones = cluster([up, None]);
        zones[2].nodes[0].reachable = Some(false);
        assert_eq!(
            health_of(&zones, 1, "", None).level,
            Level::Degraded,
            "three of five are enough"
        );
    }

    #[test]
    fn unsealed_learner_does_not_make_writes_work() {
        let learner = Node { standing: "LEARNER", ..node(2, "DATA", Some((false, 42))) };
        let zones = [zone("a", vec![node(1, "DATA", Some((true, 42))), learner])];
        let health = health_of(&zones, 1, "a", None);
        assert_eq!((health.level, health.service.keys_usable), (Level::Down, true));
    }

    #[test]
    fn zone_on_probation_is_explained() {
        let replication = Replication { mode: "DEGRADED", zone: "b".to_owned(), since: None };
        let health = health_of(&cluster([Some((false, 42)); 2]), 1, "", Some(&replication));
        assert!(health.summary.contains("`twinkeep zone undrain b`"), "{}", health.summary);
    }

    #[test]
    fn zone_that_is_not_required_is_reported() {
        let up = Some((false, 42));
        let replication =
            Replication { mode: "RECOVERING", zone: "zone-b".to_owned(), since: None };
        let health = health_of(&cluster([up, up]), 1, "", Some(&replication));
        assert_eq!(
            (health.level, health.summary.as_str()),
            (Level::Degraded, "zone-b is catching up")
        );
    }

    #[test]
    fn unknown_reachability_is_not_reported_as_unreachable() {
        let up = Some((false, 42));
        let mut zones = cluster([up, up]);
        zones[2].nodes[0].reachable = None;
        let health = health_of(&zones, 1, "", None);
        assert_eq!((health.level, health.summary.as_str()), (Level::Degraded, "status unknown: 5"));
    }
}
