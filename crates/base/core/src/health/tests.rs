use super::*;

const A: Voter = Voter { id: 1, can_lead: true };
const B: Voter = Voter { id: 2, can_lead: true };
const WITNESS: Voter = Voter { id: 3, can_lead: false };

/// Returns the views of nodes 1 and 2 in a 1+1+1 cluster that node 1 leads.
fn views(change: impl Fn(u64, &mut Report)) -> Vec<View> {
    let report = |node| {
        let mut report = Report::default();
        change(node, &mut report);
        (node, report)
    };
    let view = |node| View {
        node,
        term: 1,
        leader: Some(1),
        is_confirmed_leader: node == 1,
        reports: [1, 2, 3].map(report).into(),
        ..View::default()
    };
    vec![view(1), view(2)]
}

fn down(ways: &[(u64, u64)]) -> Vec<View> {
    views(|node, report| {
        let own = ways.iter().filter(|(from, _)| *from == node);
        report.links = own.map(|(_, to)| (*to, LinkFault::Down)).collect();
    })
}

fn survey(views: &[View]) -> Survey {
    Survey::of(views, &[A, B, WITNESS])
}

fn described(survey: &Survey) -> Vec<String> {
    survey.links.iter().map(|link| link.describe(|node| node)).collect()
}

#[test]
fn link_that_the_leader_does_not_use_makes_its_zone_necessary() {
    let found = survey(&down(&[(2, 3), (3, 2)]));
    assert_eq!(described(&found), ["the link between nodes 2 and 3 is down"]);
    assert!(!found.are_writes_blocked);
    assert_eq!(found.slack(&[B, WITNESS], 3), None);
    assert_eq!(found.slack(&[A, WITNESS], 3), Some(0));
    assert_eq!(found.slack(&[A, B, WITNESS], 3), Some(0));
    assert_eq!(survey(&down(&[])).slack(&[A, B, WITNESS], 3), Some(1));
}

#[test]
fn one_direction_is_named() {
    assert_eq!(described(&survey(&down(&[(2, 1)]))), ["the link from node 2 to node 1 is down"]);
}

#[test]
fn links_to_a_stopped_or_starting_node_are_no_separate_fault() {
    let mut all = down(&[(1, 2), (3, 2)]);
    all[1].reports.get_mut(&2).unwrap().is_starting = true;
    assert_eq!(survey(&all).links, []);
    let mut all = down(&[(1, 3), (2, 3)]);
    all.iter_mut().for_each(|view| drop(view.reports.remove(&3)));
    assert_eq!((survey(&all).links, survey(&all).running), (vec![], [1, 2].into()));
}

#[test]
fn own_report_replaces_a_peers_copy() {
    let mut all = views(|_, report| report.disk = Disk::Slow);
    all[0].reports.get_mut(&1).unwrap().disk = Disk::Working;
    assert_eq!(survey(&all).disks, [(2, Disk::Slow), (3, Disk::Slow)].into());
}

#[test]
fn newest_confirmed_leader_is_trusted() {
    let mut all = down(&[]);
    all[0].is_commit_stalled = true;
    assert!(survey(&all).are_writes_blocked);
    (all[1].term, all[1].leader, all[1].is_confirmed_leader) = (2, Some(2), true);
    assert!(!survey(&all).are_writes_blocked);
}

#[test]
fn leader_needs_a_majority_even_if_a_follower_names_it() {
    let mut all = down(&[]);
    all[0].is_confirmed_leader = false;
    assert!(survey(&all).are_writes_blocked);
    assert!(!survey(&all[1..]).are_writes_blocked, "the follower's lease is the evidence");
    all[1].is_stale = true;
    assert!(survey(&all[1..]).are_writes_blocked);
}

#[test]
fn idle_cluster_without_working_disks_or_links_is_blocked() {
    assert!(survey(&views(|_, report| report.disk = Disk::Hung)).are_writes_blocked);
    assert!(survey(&down(&[(1, 2), (1, 3), (2, 3)])).are_writes_blocked);
    assert!(!survey(&down(&[(1, 2), (1, 3)])).are_writes_blocked, "the others elect a leader");
}

#[test]
fn witness_adds_warnings_but_cannot_declare_an_outage() {
    let mut all = down(&[(1, 2), (3, 1), (3, 2)]);
    all.iter_mut().for_each(|view| view.reports.get_mut(&3).unwrap().disk = Disk::Hung);
    let found = survey(&all);
    assert_eq!((found.links.len(), found.disks.len(), found.are_writes_blocked), (3, 1, false));
}

#[test]
fn witness_can_neither_hide_a_link_nor_rule_out_an_election() {
    let mut all = down(&[(1, 2), (1, 3)]);
    let lie = Report { is_starting: true, abstains: true, ..Report::default() };
    all.iter_mut().for_each(|view| drop(view.reports.insert(3, lie.clone())));
    assert_eq!((survey(&all).links.len(), survey(&all).are_writes_blocked), (2, false));
}

#[test]
fn lag_is_reported_only_without_a_known_cause() {
    let mut all = down(&[(1, 2)]);
    all[0].lagging = [2, 3].into();
    assert_eq!(survey(&all).lagging, [3].into());
    assert_eq!(survey(&all).slack(&[B, WITNESS], 3), None);
}
