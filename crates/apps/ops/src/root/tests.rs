use twinkeep_cli_base::ui::output::Show as _;
use twinkeep_client::v1;
use twinkeep_core::record::Operator;
use twinkeep_core::root::{Group, RootOrder};
use twinkeep_orders::root_order::{parse_operator, public_key};

use super::directory::{Directory, Temporary};
use super::order::{Wish, why_outdated};
use super::plan::is_long_past;
use super::report::{Report, State};

pub(super) const EXPIRES_MS: u64 = 1_800_000_000_000;

fn person(name: &str, n: u8) -> Operator {
    parse_operator(name, &format!("age1{n:058}:{}", hex::encode([n; 32]))).unwrap()
}

/// Describes a cluster with the operators ann, bob and cy, of whom two must approve.
pub(super) fn cluster() -> v1::DescribeRootResponse {
    let operator = |(name, n): (&str, u8)| v1::RootOperator {
        name: name.to_owned(),
        public_key: public_key(&person(name, n)),
    };
    v1::DescribeRootResponse {
        cluster_id: format!("clu-{}", "10".repeat(16)),
        incarnation: 1,
        root_key: Some(v1::RootKeyId {
            label: String::new(),
            epoch: 1,
            command_key: vec![0xaa; 32].into(),
        }),
        operators: [("ann", 1), ("bob", 2), ("cy", 3)].map(operator).to_vec(),
        approvals_min: 2,
        seals: vec!["shamir".to_owned(), "hsm".to_owned()],
        members: vec![v1::Member {
            node_id: 1,
            role: v1::NodeRole::Data.into(),
            spki_sha256: vec![0xbb; 32].into(),
            ..Default::default()
        }],
        next_order_number: 4,
        ..Default::default()
    }
}

fn change(add: Vec<Operator>, remove: &[&str], threshold: Option<u8>) -> Wish {
    let remove = remove.iter().map(|name| name.parse().unwrap()).collect();
    Wish { add, remove, threshold, must_change_operators: true, ..Wish::default() }
}

fn shares(holders: Vec<Operator>, threshold: u8) -> Wish {
    Wish { holders, share_threshold: Some(threshold), ..Wish::default() }
}

pub(super) fn order(wish: &Wish) -> RootOrder {
    wish.order(&cluster(), EXPIRES_MS).unwrap()
}

#[test]
fn shares_go_to_the_new_operators_unless_holders_are_named() {
    let changed = order(&change(vec![person("bob", 4)], &["bob"], Some(3)));
    let members = vec![person("ann", 1), person("cy", 3), person("bob", 4)];
    assert_eq!(changed.operators, Group { threshold: 3, members });
    assert_eq!((changed.holders.as_ref(), changed.number), (Some(&changed.operators), 4));
    assert!(changed.hsm_seal && changed.has_valid_groups(false));

    let members = vec![person("ann", 1), person("dee", 4)];
    let rotated = order(&Wish { drop_hsm_seal: true, ..shares(members.clone(), 2) });
    assert_eq!(rotated.operators, rotated.approvers);
    assert!(!rotated.hsm_seal && rotated.has_valid_groups(false));
    assert_eq!(rotated.holders, Some(Group { threshold: 2, members }));
}

#[test]
fn cluster_with_a_passphrase_has_no_holders() {
    let dev = v1::DescribeRootResponse { seals: vec!["passphrase".into()], dev: true, ..cluster() };
    assert_eq!(change(vec![], &["bob", "cy"], Some(1)).order(&dev, 1).unwrap().holders, None);
    let error = shares(vec![], 2).order(&dev, 1).unwrap_err().to_string();
    assert!(error.contains("omit --holder"), "{error}");
}

#[test]
fn order_that_the_cluster_would_refuse_is_a_usage_error() {
    for (wish, words) in [
        (change(vec![], &[], Some(2)), "nothing would change"),
        (change(vec![], &["eve"], None), "eve is not an operator"),
        (change(vec![person("ann", 1)], &[], None), "already an operator"),
        (change(vec![person("ann", 4)], &[], None), "same name or key"),
        (change(vec![person("dee", 1)], &[], None), "ann and dee"),
        (change(vec![], &["ann", "bob"], None), "2 to 16 operators, not 1"),
        (change(vec![], &[], Some(1)), "--threshold to a number from 2 to 3"),
        (change(vec![], &[], Some(4)), "--threshold to a number from 2 to 3"),
        (shares(vec![], 4), "--share-threshold to a number from 2 to 3"),
        (shares(vec![person("ann", 4), person("eve", 5)], 2), "holder ann and operator ann"),
        (shares(vec![person("dee", 2), person("eve", 5)], 2), "holder dee and operator bob"),
    ] {
        let error = wish.order(&cluster(), EXPIRES_MS).unwrap_err();
        assert!(error.is::<twinkeep_cli_base::ui::error::Usage>(), "{error}");
        assert!(error.to_string().contains(words), "{words}: {error}");
    }
}

#[test]
fn later_runs_may_repeat_or_omit_options_but_not_change_them() {
    let wish = change(vec![person("bob", 4)], &["bob"], Some(3));
    let written = order(&wish);
    assert_eq!(
        (wish.contradiction(&written), Wish::default().contradiction(&written)),
        (None, None)
    );
    for (other, option) in [
        (change(vec![person("bob", 5)], &["bob"], None), "--add"),
        (change(vec![], &["cy"], None), "--remove"),
        (change(vec![], &[], Some(2)), "--threshold"),
        (shares(vec![person("ann", 1), person("cy", 3)], 3), "--holder"),
        (shares(vec![], 2), "--share-threshold"),
        (Wish { drop_hsm_seal: true, ..Wish::default() }, "--drop-hsm-seal"),
    ] {
        assert_eq!(other.contradiction(&written), Some(option));
    }
}

#[test]
fn outdated_order_is_refused_with_its_cause() {
    let written = order(&Wish::default());
    let why =
        |root: v1::DescribeRootResponse, now_ms| why_outdated(&written, &root, now_ms).unwrap();
    let used = v1::DescribeRootResponse { next_order_number: 5, ..cluster() };
    let staged = Some(v1::StagedRoot { order_number: 4, ..Default::default() });
    assert_eq!(why(cluster(), EXPIRES_MS - 1), None);
    assert_eq!(why(v1::DescribeRootResponse { staged, ..used.clone() }, 0), None);
    assert_eq!(why(cluster(), EXPIRES_MS), Some("it has expired"));
    assert!(why(used, 0).unwrap().contains("cancelled"));
    assert!(
        why(v1::DescribeRootResponse { members: vec![], ..cluster() }, 0)
            .unwrap()
            .contains("members")
    );
    assert!(
        why(v1::DescribeRootResponse { incarnation: 2, ..cluster() }, 0)
            .unwrap()
            .contains("restored")
    );
}

#[test]
fn ceremony_is_over_once_its_own_order_is_marked_or_long_expired() {
    let folder = tempfile::tempdir().unwrap();
    let dir = Directory::open(folder.path().to_owned()).unwrap();
    let written = order(&Wish::default());
    assert!(!dir.is_marked(Directory::COMPLETE, &written).unwrap());
    dir.mark(Directory::COMPLETE, &written).unwrap();
    assert!(dir.is_marked(Directory::COMPLETE, &written).unwrap());
    let next = RootOrder { number: written.number + 1, ..written.clone() };
    assert!(!dir.is_marked(Directory::COMPLETE, &next).unwrap());

    let after_days = |days: u64| is_long_past(&written, EXPIRES_MS + days * 86_400_000);
    assert!(!is_long_past(&written, 0) && !after_days(7) && after_days(8));
}

#[test]
fn cancellation_removes_only_a_directory_that_it_created() {
    let folder = tempfile::tempdir().unwrap();
    let old = folder.path().join("old");
    let download = |path: &std::path::Path| {
        let dir = Directory::open(path.to_owned()).unwrap();
        dir.write(&dir.path(Directory::ORDER), "order").unwrap();
    };
    download(&old);
    for name in ["typo", "new/typo", "old"] {
        let path = folder.path().join(name);
        let _temporary = Temporary::of(&path);
        download(&path);
    }
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    let indirect = folder.path().join("new/../old");
    let temporary = Temporary::of(&indirect);
    std::fs::create_dir(folder.path().join("new")).unwrap();
    drop(temporary);
    assert!(old.join(Directory::ORDER).exists());
}

#[test]
fn directory_is_exclusive_and_counts_no_invalid_signature() {
    let folder = tempfile::tempdir().unwrap();
    let dir = Directory::open(folder.path().join("ceremony")).unwrap();
    let refusal = |path: &str| Directory::open(folder.path().join(path)).err().unwrap().to_string();
    assert!(refusal("ceremony").contains("another ceremony"));
    assert!(refusal(".").contains("contains other files"));

    let zeros = "0".repeat(128);
    for (name, text) in [("a", format!("ann:{zeros}\neve:{zeros}")), ("b", "garbage".to_owned())] {
        std::fs::write(dir.path(Directory::APPROVALS).join(name), text).unwrap();
    }
    assert_eq!(dir.approvals(&order(&Wish::default())).unwrap().len(), 0);
}

#[test]
fn report_names_the_seal_for_a_node_without_the_key() {
    let folder = tempfile::tempdir().unwrap();
    let dir = Directory::open(folder.path().to_owned()).unwrap();
    let mut written = order(&shares(vec![person("ann", 1), person("dee", 4)], 2));
    for words in ["with the new shares when", "with the passphrase when"] {
        let mut report = Report::new(&written, &dir);
        (report.state, report.nodes_without_key) = (State::Complete, vec![2]);
        let mut text = Vec::new();
        report.table(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(words), "{text}");
        written.holders = None;
    }
}

#[test]
fn report_names_who_is_missing_and_the_next_command() {
    let folder = tempfile::tempdir().unwrap();
    let dir = Directory::open(folder.path().to_owned()).unwrap();
    let written = order(&shares(vec![person("ann", 1), person("dee", 4)], 2));
    let mut report = Report::new(&written, &dir);
    report.approved(vec!["bob".to_owned()]);
    report.confirmed(vec!["ann".to_owned(), "cy".to_owned()]);
    for (state, words) in [
        (State::WaitingForApprovals, "1 of 2 received; none yet from ann, cy"),
        (
            State::WaitingForConfirmations,
            "1 of 2 share holders and 2 of 2 operators; none yet from bob, dee",
        ),
        (State::Complete, "No confirmation from bob, dee"),
    ] {
        report.state = state;
        let mut text = Vec::new();
        report.table(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(words) && text.contains("  twinkeep operator "), "{text}");
    }
}
