//! A restore from a history with several incarnations.

use twinkeep_core::access_key::{AccessKey, AccessKeyId};
use twinkeep_core::access_point::{AccessPointEdit, ClientKeyId};
use twinkeep_core::credential::{
    CredentialChange, Details, JwtIssuer, JwtIssuers, KeySource, Serial,
};
use twinkeep_core::lifecycle::LifecycleEdit;
use twinkeep_core::record::{RecoveryRecord, RestoreRecord};
use twinkeep_core::state::{Table, Write as _};
use twinkeep_state::recovery::CarriedOver;

use super::carry_over::{add, certificate, copy, revoke, shown};
use super::compromise::{add_credentials, details, start_ca_rotation, valid_credentials};
use super::secrets::{advance, edit_key, raised, succeeds};
use super::*;

const VERSIONS: [ClusterVersion; 2] = [version::SECRET_ROTATION, ClusterVersion::NEWEST];
const HOUR_MS: u64 = 3_600_000;

/// Restores a file as incarnation `number`, that many hours later, and makes changes there.
pub(super) fn branch(from: &Node, number: u8, changes: impl FnOnce(&mut Node)) -> Node {
    let mut node = copy(from);
    advance(&mut node, u64::from(number) * HOUR_MS);
    changes(&mut node);
    if number > 1 {
        let begins = Incarnation::new(number.into()).unwrap();
        ClusterRecord { incarnation: begins, ..root::cluster(&node) }.store(&mut node.state);
        RecoveryRecord {
            begins,
            order: None,
            approvals: vec![],
            lends_majority: false,
            preferred_before: None,
        }
        .store(&mut node.state);
        RestoreRecord {
            begins,
            id: [number; 16],
            previous: None,
            at_ms: node.wall_ms,
            point_index: from.index,
            point_ms: from.wall_ms,
            former_nodes: vec![],
            is_recorded: true,
        }
        .store(&mut node.state);
    }
    node
}

pub(super) fn restore(point: &Node, others: &[&Node]) -> (Node, CarriedOver) {
    let mut node = copy(point);
    let carried = carry_over::migrate_and_carry_over(&mut node, others);
    (node, carried)
}

fn switch(node: &mut Node, event: KeyEvent) {
    succeeds(node, move_key(1, event, node.key(1).revision.get()));
}

fn set_issuer(node: &mut Node, issuer: Option<JwtIssuer>) {
    let revision = JwtIssuers::load(&node.state, &()).unwrap().map(|all| all.revision);
    succeeds(node, CredentialChange::SetIssuer("k8s".parse().unwrap(), issuer, revision).into());
}

#[test]
fn absence_from_a_branch_is_no_revocation() {
    for version in VERSIONS {
        let mut point = raised(version);
        let earlier = branch(&point, 2, |_| ());
        add_credentials(&mut point);
        let (restored, carried) = restore(&point, &[&earlier]);
        carry_over::migrate(&mut point);
        assert!(carried.applied.is_empty() && restored.state == point.state, "{carried:?}");
        for kind in ["token", "AccessKey", "client key", "JWT issuer"] {
            assert!(carried.review.iter().any(|item| item.kind == kind), "{kind}: {carried:?}");
        }
    }
}

#[test]
fn removal_in_a_branch_that_left_before_the_point_is_applied() {
    for version in VERSIONS {
        let mut point = raised(version);
        add_credentials(&mut point);
        advance(&mut point, HOUR_MS);
        let sibling = branch(&point, 2, |node| {
            let id = ClientKeyId::from_random([1; 16]);
            access_points::apply(node, [AccessPointEdit::DeleteClientKey(id)]);
        });
        advance(&mut point, 1000);
        let (_, carried) = restore(&point, &[&sibling]);
        assert_eq!(shown(&carried.applied), ["client key: removed (access point app)"]);
    }
}

#[test]
fn before_version_23_a_record_that_a_descendant_lacks_was_revoked() {
    let mut point = raised(version::SECRET_ROTATION);
    add_credentials(&mut point);
    let descendant = branch(&point, 2, |node| {
        node.state.delete(Table::Cluster, &AccessKey::row(&AccessKeyId::from_random([1; 22])));
        set_issuer(node, None);
    });
    let (_, carried) = restore(&point, &[&descendant]);
    assert_eq!(shown(&carried.applied), ["AccessKey: revoked (caller app)", "JWT issuer: removed"]);
}

#[test]
fn only_an_explicit_enable_undoes_a_disable() {
    for version in VERSIONS {
        let point = raised(version);
        let disabled = branch(&point, 1, |node| switch(node, KeyEvent::Disable));
        let state = |last: Node| restore(&point, &[&disabled, &last]).0.key(1).state;
        assert_eq!(state(branch(&point, 2, |_| ())), KeyState::Disabled);
        assert_eq!(
            state(branch(&disabled, 2, |node| switch(node, KeyEvent::Enable))),
            KeyState::Enabled
        );
        if version == ClusterVersion::NEWEST {
            let touch =
                |node: &mut Node| succeeds(node, edit_key(node, LifecycleEdit::Protect(true)));
            assert_eq!(state(branch(&point, 2, touch)), KeyState::Disabled);
        }
    }
}

#[test]
fn enable_is_remembered_when_its_incarnation_is_no_longer_read() {
    let point = raised(ClusterVersion::NEWEST);
    let disabled = branch(&point, 1, |node| switch(node, KeyEvent::Disable));
    let enabled = branch(&disabled, 1, |node| switch(node, KeyEvent::Enable));
    let second = branch(&restore(&point, &[&enabled]).0, 2, |_| ());
    let (restored, carried) = restore(&second, &[&branch(&disabled, 3, |_| ())]);
    assert_eq!(restored.key(1).state, KeyState::Enabled);
    assert_eq!(shown(&carried.review), ["key: its state is ENABLED instead of DISABLED"]);
}

#[test]
fn issuer_that_came_back_is_removed_unless_it_has_the_same_keys() {
    for version in VERSIONS {
        let mut point = raised(version);
        add_credentials(&mut point);
        let issuers = |node: &Node| JwtIssuers::load(&node.state, &()).unwrap().unwrap().issuers;
        let (same, _) = issuers(&point).into_values().next().unwrap();
        let other = JwtIssuer { keys: KeySource::Static("other".into()), ..same.clone() };
        for (issuer, remaining) in [(same, 1), (other, 0)] {
            let removed = branch(&point, 1, |node| set_issuer(node, None));
            let added = branch(&removed, 2, |node| set_issuer(node, Some(issuer)));
            let (restored, carried) = restore(&point, &[&removed, &added]);
            assert_eq!(issuers(&restored).len(), remaining);
            let items = carried.applied.iter().chain(&carried.review);
            assert_eq!(items.filter(|item| item.kind == "JWT issuer").count(), 1, "{carried:?}");
        }
    }
}

#[test]
fn renewal_in_another_branch_does_not_escape_a_revocation() {
    let mut start = raised(ClusterVersion::NEWEST);
    add(&mut start, certificate(1), "app");
    let revoked = branch(&start, 1, |node| revoke(node, certificate(1)));
    let renewed = branch(&start, 2, |node| {
        let [old, new] = [1, 2].map(|serial| (Serial([serial; 16]), details("app")));
        succeeds(node, CredentialChange::Renew { new, old }.into());
    });
    assert!(valid_credentials(&restore(&renewed, &[&revoked]).0).is_empty());
    assert!(valid_credentials(&restore(&revoked, &[&renewed]).0).is_empty());
    assert!(valid_credentials(&restore(&start, &[&revoked, &renewed]).0).is_empty());
}

#[test]
fn certificate_of_another_ca_with_the_same_number_is_lost() {
    let point = &mut raised(ClusterVersion::NEWEST);
    let sibling = branch(point, 2, |node| {
        applied(node, start_ca_rotation(node, 1));
        let mut cas = twinkeep_core::ca::CaRecord::load(&node.state, &()).unwrap().unwrap();
        cas.other.as_mut().unwrap().roots.caller.push(9);
        cas.store(&mut node.state);
        let issued = Details { generation: Some(1), ..details("app") };
        succeeds(node, CredentialChange::Add(certificate(1), issued).into());
    });
    applied(point, start_ca_rotation(point, 1));
    let (restored, carried) = restore(point, &[&sibling]);
    assert!(valid_credentials(&restored).is_empty());
    assert_eq!(
        shown(&carried.review),
        ["cluster: its CAs changed", "certificate: lost: absent at the point (caller app)"]
    );
}

#[test]
fn review_invents_no_deletion_and_lists_losses_before_returning_keys() {
    let mut point = raised(ClusterVersion::NEWEST);
    let sibling = branch(&point, 2, |node| {
        add(node, certificate(1), "app");
        succeeds(node, create_key(3));
    });
    succeeds(&mut point, create_key(2));
    let (_, carried) = restore(&point, &[&branch(&point, 1, |_| ()), &sibling]);
    assert_eq!(
        shown(&carried.review),
        [
            "certificate: issued after the point, and valid (caller app)",
            "key: lost: absent at the point",
            "key: restored, but deleted or never created there"
        ]
    );
}
