//! The numbers and states of secrets' versions, across the raise to cluster version 20.

use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::record::ClusterRecord;
use twinkeep_core::secret::{
    NewVersion, Secret, SecretEdit, Selection, Stage, Value, VersionState,
};

use super::secrets::{create, edit, raised, refusal, succeeds, version};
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
