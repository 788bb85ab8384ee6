//! The numbers and states of secrets' versions, across the raise to cluster version 20.

use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::name::Description;
use twinkeep_core::policy::Target;
use twinkeep_core::record::ClusterRecord;
use twinkeep_core::secret::{
    Metadata, NewVersion, Phase, Previous, Secret, SecretEdit, SecretRotation, Selection, Stage,
    Value, VersionState,
};

use super::secrets::{attach, create, edit, raised, refusal, succeeds, version};
use super::*;

fn secret(node: &Node) -> Secret {
    Secret::load(&node.state, &(INSTANCE, "db".parse().unwrap())).unwrap().unwrap()
}

fn put(node: &mut Node, value: u8, id: &str) {
    let new = NewVersion { id: id.parse().ok(), ..version(value) };
    let command = edit(node, SecretEdit::Put(new, vec![Stage::current()]));
    succeeds(node, command);
}

fn destroy_first() -> SecretEdit {
    SecretEdit::SetState(
        Selection { numbers: vec![1], ..Default::default() },
        VersionState::Destroyed,
    )
}

#[test]
fn older_versions_get_numbers_that_stay_fixed_from_version_20() {
    let mut node = raised(version::POST_QUANTUM);
    succeeds(&mut node, create());
    for (value, id) in (2..).zip(["", "", "a", "v900", "", "b", "", "", "", "", "c"]) {
        put(&mut node, value, id);
    }
    assert!(secret(&node).versions.iter().all(|version| version.number.is_none()));

    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    applied(&mut node, Command::RaiseVersion { to: version::VAULT_API, expected });
    let numbers = |node: &Node| {
        let texts: Vec<_> =
            secret(node).numbered().map(|(number, one)| format!("{number}={}", one.id)).collect();
        texts.join(" ")
    };
    let kept = "4=a 5=v900 6=v6 7=b 8=v8 9=v9 10=v10 11=v11 12=c";
    assert_eq!(numbers(&node), format!("3=v3 {kept}"));
    put(&mut node, 13, "v1");
    assert_eq!(numbers(&node), format!("{kept} 13=v1"));
}

#[test]
fn destroyed_value_is_erased_and_a_concurrent_re_encryption_does_not_store_it_again() {
    let mut node = raised(version::VAULT_API);
    succeeds(&mut node, create());
    let before = Erasure::load(&node.state, &()).unwrap();
    let command = edit(&node, destroy_first());
    succeeds(&mut node, command);
    assert_ne!(Erasure::load(&node.state, &()).unwrap(), before);
    let values = vec![(version(1).value.id, Some(version(2).value))];
    let command = edit(&node, SecretEdit::ReEncrypt { key: version(1).key, values });
    assert_eq!(refusal(&mut node, command), Refusal::Malformed);
    assert_eq!(Value::list(&node.state, b"secret-value/", &[], 9).unwrap(), []);
}

/// Lists authorize outlines, so a field that an outline loses could keep a Deny from matching.
#[test]
fn outline_lacks_only_the_versions_and_stages() {
    let mut node = raised(version::VAULT_API);
    succeeds(&mut node, create());
    let plain = secret(&node);
    succeeds(&mut node, attach(Target::Secret(plain.name.clone()), Some(plain.revision)));
    let rotation = SecretRotation {
        connection: "c".parse().unwrap(),
        accounts: vec!["a".parse().unwrap()],
        interval_s: 60,
        min_interval_s: 7,
        index: 8,
        phase: Phase::Setting,
        request: None,
        previous: Previous::Unused,
        completed: 10,
        last_ms: 11,
        changed_ms: 12,
        failure: None,
        is_paused: false,
        needs_check: true,
        login_failure: None,
        window: Default::default(),
    };
    let custom = [("team".to_owned(), "pay".to_owned())].into();
    let full = Secret {
        description: Description::parse("text").unwrap(),
        tags: [("env".parse().unwrap(), "prod".parse().unwrap())].into(),
        created_ms: 2,
        updated_ms: 3,
        deletion_ms: Some(4),
        metadata: Metadata { custom, ..Default::default() },
        rotation: Some(Box::new(rotation)),
        ..secret(&node)
    };
    assert!(full.policy.is_some() && !full.versions.is_empty());
    for stored in [plain, full] {
        stored.store(&mut node.state);
        let expected = Secret { versions: Vec::new(), stages: Default::default(), ..stored };
        let outlines = Secret::page_of_outlines(&node.state, INSTANCE, "", None, 9).unwrap();
        assert_eq!(outlines, [expected]);
    }
}
