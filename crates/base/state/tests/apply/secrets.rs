//! Secrets, policies and credentials: versions, replays, holds and release.

use twinkeep_core::credential::{self, CredentialChange, CredentialId, Serial};
use twinkeep_core::id::ValueId;
use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::lifecycle::{DAY_MS, Hold, LifecycleChange, LifecycleEdit, LifecycleRefusal};
use twinkeep_core::policy::{self, Policy, PolicyChange, PolicyLocation, Target};
use twinkeep_core::record::{InstanceRecord, SealedBlob};
use twinkeep_core::secret::{Create, NewVersion, Secret, SecretChange, SecretEdit, Stage, Value};
use twinkeep_core::state::{Read as _, Table};

use super::*;

pub(super) fn raised(to: ClusterVersion) -> Node {
    let mut node = two_zones();
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    if InstanceRecord::load(&node.state, &INSTANCE).unwrap().is_none() {
        succeeds(&mut node, create_instance("main", INSTANCE));
    }
    succeeds(&mut node, create_key(1));
    node
}

pub(super) fn succeeds(node: &mut Node, command: Command) {
    let outcome = node.apply_one(command);
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

pub(super) fn refusal(node: &mut Node, command: Command) -> Refusal {
    let signed = node.signed_by(1, &node.key, vec![command]);
    node.refused(&signed)
}

pub(super) fn version(number: u8) -> NewVersion {
    let blob = || SealedBlob::from_envelope(vec![number]);
    NewVersion {
        id: None,
        key: KeyId::from_bytes([1; 16]),
        binary: false,
        value: Value {
            id: ValueId::from_bytes([number; 16]),
            data_key: blob(),
            ciphertext: blob(),
        },
    }
}

pub(super) fn create() -> Command {
    SecretChange::Create(Create {
        instance: INSTANCE,
        name: "db".parse().unwrap(),
        description: Default::default(),
        tags: Default::default(),
        version: version(1),
        expected: Revision::FIRST,
    })
    .into()
}

pub(super) fn edit(node: &Node, edit: SecretEdit) -> Command {
    let Secret { name, origin, revision, .. } =
        Secret::load(&node.state, &(INSTANCE, "db".parse().unwrap())).unwrap().unwrap();
    SecretChange::Edit {
        instance: INSTANCE,
        name,
        expected: (origin, revision),
        precondition: Default::default(),
        edit,
    }
    .into()
}

pub(super) fn attach(target: Target, expected: Option<Revision>) -> Command {
    let statement = policy::Statement {
        sid: String::new(),
        effect: policy::Effect::Allow,
        principals: vec![policy::Glob::new("guest")],
        actions: vec![policy::Glob::new("*")],
        resources: vec![policy::ResourcePattern::ALL],
        conditions: Vec::new(),
    };
    PolicyChange {
        place: PolicyLocation { scope: INSTANCE, target },
        policy: Some(Policy::new(vec![statement])),
        expected,
        origin: Some(ValueId::from_bytes([1; 16])),
    }
    .into()
}

pub(super) fn advance(node: &mut Node, by_ms: u64) {
    node.wall_ms += by_ms;
    succeeds(node, Command::Clock { unix_ms: node.wall_ms });
}

#[test]
fn bindings_are_not_counted_before_version_13() {
    let mut node = raised(version::EXTERNAL);
    let before = node.state.scan(Table::Cluster, &[], &[], usize::MAX).unwrap();
    succeeds(
        &mut node,
        Command::SetBinding { caller: caller("app"), grants: Vec::new(), expected: None },
    );
    assert_eq!(node.state.scan(Table::Cluster, &[], &[], usize::MAX).unwrap(), before);
}

#[test]
fn replay_brings_back_neither_an_old_value_nor_a_deleted_secret() {
    let mut node = raised(version::SECRETS);
    succeeds(&mut node, create());
    let put = edit(&node, SecretEdit::Put(version(2), vec![Stage::current()]));
    succeeds(&mut node, put.clone());
    assert!(matches!(refusal(&mut node, put), Refusal::RevisionMismatch { .. }));
    let delete = edit(&node, SecretEdit::ForceDelete);
    succeeds(&mut node, delete);
    assert!(matches!(refusal(&mut node, create()), Refusal::RevisionMismatch { .. }));
}

/// Creates a secret as a proposer that has seen no deletion.
fn create_named(name: &str, number: u8) -> Command {
    let (name, version, expected) = (name.parse().unwrap(), version(number), Revision::FIRST);
    let (description, tags) = Default::default();
    SecretChange::Create(Create { instance: INSTANCE, name, description, tags, version, expected })
        .into()
}

#[test]
fn deletion_refuses_only_the_outdated_creation_of_the_same_name() {
    for version in [version::APPROVALS, version::INDEPENDENT_SECRETS] {
        let mut node = raised(version);
        succeeds(&mut node, create());
        let delete = edit(&node, SecretEdit::ForceDelete);
        succeeds(&mut node, delete);
        if version < version::INDEPENDENT_SECRETS {
            let refused = refusal(&mut node, create_named("other", 2));
            assert!(matches!(refused, Refusal::RevisionMismatch { .. }));
        } else {
            succeeds(&mut node, create_named("other", 2));
            succeeds(&mut node, create_named("third", 3));
        }
        assert!(matches!(refusal(&mut node, create()), Refusal::RevisionMismatch { .. }));
    }
}

/// The deletion may have released the database account whose claim refused the first attempt.
#[test]
fn deletion_refuses_every_outdated_creation_of_a_rotating_secret() {
    let mut node = raised(version::INDEPENDENT_SECRETS);
    succeeds(&mut node, create());
    let delete = edit(&node, SecretEdit::ForceDelete);
    succeeds(&mut node, delete);
    let (name, version, expected) = ("other".parse().unwrap(), version(2), Revision::FIRST);
    let setup = twinkeep_core::secret::RotationSetup {
        connection: "db".parse().unwrap(),
        accounts: vec!["app".parse().unwrap()],
        intervals: Default::default(),
        tested: version.value.id,
    };
    let (description, tags) = Default::default();
    let new = Create { instance: INSTANCE, name, description, tags, version, expected };
    let replay = SecretChange::CreateRotating(new.into(), expected, setup).into();
    assert!(matches!(refusal(&mut node, replay), Refusal::RevisionMismatch { .. }));
}

#[test]
fn outdated_creation_is_refused_if_the_journal_or_the_quota_leaves_doubt() {
    use twinkeep_core::secret::{JournalEntry, SECRETS_MAX, SecretCount};
    let doubts: [fn(&mut Node, SecretCount); 3] = [
        |node, count| SecretCount { secrets: SECRETS_MAX - 1, ..count }.store(&mut node.state),
        // As after a change of a database connection.
        |node, count| {
            SecretCount { revision: count.revision.next().unwrap(), ..count }
                .store(&mut node.state);
        },
        |node, _| {
            for _ in 0..JournalEntry::KEPT {
                JournalEntry::append(&mut node.state, INSTANCE, &"x".parse().unwrap(), None)
                    .unwrap();
            }
        },
    ];
    for doubt in doubts {
        let mut node = raised(version::INDEPENDENT_SECRETS);
        succeeds(&mut node, create());
        let delete = edit(&node, SecretEdit::ForceDelete);
        succeeds(&mut node, delete);
        let count = SecretCount::of(&node.state, INSTANCE).unwrap();
        doubt(&mut node, count);
        let refused = refusal(&mut node, create_named("other", 2));
        assert!(matches!(refused, Refusal::RevisionMismatch { .. }));
    }
}

#[test]
fn deletion_waits_for_its_window_and_after_a_clock_step_for_an_operator() {
    let mut node = raised(version::SECRETS);
    succeeds(&mut node, create());
    let schedule = edit(&node, SecretEdit::ScheduleDeletion(7));
    succeeds(&mut node, schedule);
    let delete = edit(&node, SecretEdit::DeleteDue);
    assert_eq!(refusal(&mut node, delete.clone()), LifecycleRefusal::NotDue.into());
    advance(&mut node, 8 * DAY_MS);
    assert_eq!(refusal(&mut node, delete.clone()), LifecycleRefusal::NotDue.into());
    let hold = Hold::load(&node.state, &()).unwrap().unwrap();
    succeeds(&mut node, LifecycleChange::ConfirmDeletions(hold.id).into());
    succeeds(&mut node, delete);
}

#[test]
fn release_of_an_instance_deletes_its_secrets_and_policies() {
    let mut node = raised(version::SECRETS);
    succeeds(&mut node, create());
    succeeds(&mut node, attach(Target::Caller(caller("guest"), "p".parse().unwrap()), None));
    for target in [Target::Key(KeyId::from_bytes([1; 16])), Target::Secret("db".parse().unwrap())] {
        succeeds(&mut node, attach(target, Some(Revision::FIRST)));
    }
    let guest =
        |node: &Node| Binding::load(&node.state, &caller("guest")).unwrap().unwrap().attached;
    assert_eq!(guest(&node).shared[&INSTANCE], 2);
    let record = |node: &Node| InstanceRecord::load(&node.state, &INSTANCE).unwrap().unwrap();
    let change = |node: &mut Node, edit| {
        let expected = record(node).revision;
        succeeds(node, InstanceChange::Edit { instance: INSTANCE, edit, expected }.into());
    };
    change(&mut node, InstanceEdit::ScheduleRelease(7));
    (0..8).for_each(|_| advance(&mut node, DAY_MS));
    while !record(&node).is_released() {
        change(&mut node, InstanceEdit::ContinueRelease);
    }
    for prefix in ["secret/", "secret-value/", "secret-name/", "policy/"] {
        assert_eq!(
            node.state.scan(Table::Cluster, prefix.as_bytes(), &[], 9).unwrap(),
            [],
            "{prefix}"
        );
    }
    assert_eq!(guest(&node), Default::default());
}

pub(super) fn edit_key(node: &Node, edit: LifecycleEdit) -> Command {
    let KeyRecord { id, revision, .. } = node.key(1);
    LifecycleChange::Edit { key: id, edit, expected: revision }.into()
}

fn raise_to_15(node: &mut Node) {
    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    succeeds(node, Command::RaiseVersion { to: version::TENANTS, expected });
}

#[test]
fn secret_from_before_version_15_holds_only_deletions_scheduled_afterwards() {
    for is_scheduled_before in [true, false] {
        let mut node = raised(version::ACCESS_POINTS);
        succeeds(&mut node, create());
        assert_eq!(node.state.scan(Table::Cluster, b"secret-key/", &[], 1).unwrap(), []);
        let schedule = edit_key(&node, LifecycleEdit::ScheduleDeletion(7));
        if is_scheduled_before {
            succeeds(&mut node, schedule);
            raise_to_15(&mut node);
        } else {
            raise_to_15(&mut node);
            succeeds(&mut node, schedule);
        }
        (0..8).for_each(|_| advance(&mut node, DAY_MS));
        let destroy = edit_key(&node, LifecycleEdit::Destroy);
        let is_destroyed = matches!(node.apply_one(destroy), Outcome::Applied(_));
        assert_eq!(is_destroyed, is_scheduled_before);
    }
}

#[test]
fn clock_step_pauses_a_deletion_that_waits_for_a_secret() {
    let mut node = raised(version::TENANTS);
    succeeds(&mut node, create());
    let schedule = edit_key(&node, LifecycleEdit::ScheduleDeletion(7));
    succeeds(&mut node, schedule);
    advance(&mut node, 8 * DAY_MS);
    let delete = edit(&node, SecretEdit::ForceDelete);
    succeeds(&mut node, delete);
    let destroy = edit_key(&node, LifecycleEdit::Destroy);
    assert_eq!(refusal(&mut node, destroy.clone()), LifecycleRefusal::NotDue.into());
    let hold = Hold::load(&node.state, &()).unwrap().unwrap();
    succeeds(&mut node, LifecycleChange::ConfirmDeletions(hold.id).into());
    succeeds(&mut node, destroy);
}

#[test]
fn release_of_an_instance_destroys_a_key_that_waits_for_a_secret() {
    let mut node = raised(version::TENANTS);
    succeeds(&mut node, create());
    let schedule = edit_key(&node, LifecycleEdit::ScheduleDeletion(366));
    succeeds(&mut node, schedule);
    let record = |node: &Node| InstanceRecord::load(&node.state, &INSTANCE).unwrap().unwrap();
    let change = |node: &mut Node, edit| {
        let expected = record(node).revision;
        succeeds(node, InstanceChange::Edit { instance: INSTANCE, edit, expected }.into());
    };
    change(&mut node, InstanceEdit::ScheduleRelease(7));
    (0..8).for_each(|_| advance(&mut node, DAY_MS));
    while !record(&node).is_released() {
        change(&mut node, InstanceEdit::ContinueRelease);
    }
    assert_eq!(node.key(1).state, KeyState::Destroyed);
    for prefix in ["secret-key/", "due/"] {
        let rows = node.state.scan(Table::Cluster, prefix.as_bytes(), &[], 1).unwrap();
        assert_eq!(rows, [], "{prefix}");
    }
}

#[test]
fn certificate_is_kept_until_its_key_is_destroyed() {
    let mut node = raised(version::KEY_CERTIFICATES);
    let rows = |node: &Node| node.state.scan(Table::Cluster, b"key-certificate/", &[], 2).unwrap();
    let certificate = Some((twinkeep_core::id::KeyVersionNumber::FIRST, "pem".to_owned()));
    for edit in [LifecycleEdit::SetCertificate(certificate), LifecycleEdit::ScheduleDeletion(7)] {
        let command = edit_key(&node, edit);
        succeeds(&mut node, command);
    }
    (0..8).for_each(|_| advance(&mut node, DAY_MS));
    assert_eq!(rows(&node).len(), 1);
    let destroy = edit_key(&node, LifecycleEdit::Destroy);
    succeeds(&mut node, destroy);
    assert_eq!(rows(&node), []);
}

#[test]
fn long_expired_certificate_still_leads_to_its_renewals() {
    let mut node = raised(version::SECRETS);
    let certificate = |node: &Node, number| {
        let (sha256, expires_ms) = (Digest([0; 32]), node.wall_ms + DAY_MS);
        let details = credential::Details {
            caller: caller("app"),
            sha256,
            created_by: None,
            created_ms: 0,
            expires_ms,
            description: Default::default(),
            renewal_of: None,
            generation: None,
            is_final: false,
        };
        (Serial([number; 16]), details)
    };
    for number in 1..12 {
        let renew = CredentialChange::Renew {
            old: certificate(&node, number),
            new: certificate(&node, number + 1),
        };
        succeeds(&mut node, renew.into());
        advance(&mut node, DAY_MS);
    }
    let id = |number| CredentialId::Certificate(Serial([number; 16]));
    succeeds(
        &mut node,
        CredentialChange::Revoke { id: id(2), details: None, whole_chain: true }.into(),
    );
    assert!(
        credential::Credential::load(&node.state, &id(12)).unwrap().unwrap().revoked_ms.is_some()
    );
}
