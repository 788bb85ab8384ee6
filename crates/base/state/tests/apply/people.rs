//! The last-seen names and groups of people.

use twinkeep_core::clock::{CLOCK_ROW, DAY_MS};
use twinkeep_core::people::{KEPT_DAYS, PEOPLE_PER_ISSUER_MAX, Person, today};
use twinkeep_core::state::{Read as _, Table, Write as _};

use super::secrets::raised;
use super::*;

fn person(issuer: &str, number: u64, day: u64) -> Person {
    let name = caller(&format!("{issuer}.{number}"));
    Person { day, ..Person::new(name, issuer.parse().unwrap(), "Ann".to_owned(), None) }
}

fn is_stored(node: &Node, name: &str) -> bool {
    Person::load(&node.state, &caller(name)).unwrap().is_some()
}

#[test]
fn full_issuer_loses_its_own_oldest_person() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let day = today(&node.state).unwrap();
    let old = vec![person("sso", 0, day - 2), person("ci", 7, day - 1), person("ci", 0, day - 2)];
    applied(node, Command::RecordPeople(old));
    let jobs = (0..PEOPLE_PER_ISSUER_MAX).filter(|number| *number != 7);
    let jobs = Vec::from_iter(jobs.map(|number| person("ci", number, day)));
    Person::record(&mut node.state, &jobs).unwrap();
    assert!(is_stored(node, "ci.7"));
    applied(node, Command::RecordPeople(vec![person("ci", PEOPLE_PER_ISSUER_MAX, day)]));
    assert_eq!(["ci.7", "ci.0", "sso.0"].map(|name| is_stored(node, name)), [false, true, true]);
    let rows = node.state.scan(Table::Cluster, b"person/ci.", &[], usize::MAX).unwrap();
    assert_eq!(rows.len() as u64, PEOPLE_PER_ISSUER_MAX);
}

#[test]
fn expired_people_leave_no_row() {
    let node = &mut raised(ClusterVersion::NEWEST);
    let day = today(&node.state).unwrap();
    let seen = vec![person("sso", 1, day - KEPT_DAYS), person("sso", 2, day - KEPT_DAYS)];
    applied(node, Command::RecordPeople(seen));
    applied(node, Command::RecordPeople(Vec::new()));
    assert!(is_stored(node, "sso.1") && !Person::any_expired(&node.state).unwrap());

    node.state.put(Table::Cluster, CLOCK_ROW, ((day + 1) * DAY_MS).to_be_bytes().to_vec());
    assert!(Person::any_expired(&node.state).unwrap());
    Person::record(&mut node.state, &[]).unwrap();
    for prefix in ["person/", "index/person/", "count/person/"] {
        assert_eq!(node.state.scan(Table::Cluster, prefix.as_bytes(), &[], 1).unwrap(), []);
    }
}
