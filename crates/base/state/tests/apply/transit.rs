//! Transit keys: their imported versions and their minimum versions.

use twinkeep_core::id::KeyVersionId;
use twinkeep_core::lifecycle::{DAY_MS, Due, LifecycleChange, LifecycleEdit, Task};
use twinkeep_core::transit::{Cipher, MinVersions, Transit};
use twinkeep_state::command::{ImportedVersion, KeyHistory, KeySetup};
use twinkeep_testkit::records::sealed;

use super::carry_over::{go_back, shown};
use super::secrets::{raised, succeeds};
use super::*;

const KEY: KeyId = KeyId::from_bytes([2; 16]);

fn version(number: u32) -> ImportedVersion {
    let number = KeyVersionNumber::new(number).unwrap();
    let sealed =
        sealed(RecordKind::KeyMaterial, INSTANCE, KeyVersionRecord::material_key(&KEY, number));
    ImportedVersion {
        number,
        id: KeyVersionId::from_random([9; 16]),
        created_ms: 0,
        public_key: None,
        sealed,
    }
}

/// Imports versions 1 to 3.
fn import() -> Command {
    let (Command::CreateKey(mut new), primary) = (create_key(2), version(3)) else {
        unreachable!()
    };
    let earlier = vec![version(1), version(2)];
    new.sealed = primary.sealed;
    new.setup = Some(Box::new(KeySetup {
        rotation_days: Some(1),
        transit: Some(Transit::new(false, Cipher::Aes256Gcm)),
        history: Some(KeyHistory {
            primary: primary.number,
            imported_primary_ms: Some(0),
            earlier,
        }),
        ..KeySetup::default()
    }));
    Command::CreateKey(new)
}

fn set_minimum(node: &mut Node, number: u32) {
    let edit =
        LifecycleEdit::SetMinVersions(MinVersions { decryption: Some(number), encryption: None });
    let expected = node.key(2).revision;
    succeeds(node, LifecycleChange::Edit { key: KEY, edit, expected }.into());
}

fn minimum(node: &Node) -> u32 {
    node.key(2).lifecycle.transit.unwrap().min_decryption.get()
}

#[test]
fn import_declares_all_sealed_records_and_schedules_rotation() {
    assert_eq!(import().sealed().len(), 3);
    let node = &mut raised(ClusterVersion::NEWEST);
    succeeds(node, import());
    let due = Due { task: Task::Rotate, at_ms: DAY_MS, key: KEY };
    assert_eq!(Due::page(&node.state, Task::Rotate, None, 2).unwrap(), [due]);
}

#[test]
fn minimums_must_be_ordered() {
    let (transit, primary) = (Transit::new(false, Cipher::Aes256Gcm), version(3).number);
    for (decryption, encryption, is_valid) in
        [(0, 0, true), (3, 0, true), (2, 3, true), (4, 0, false), (0, 4, false), (3, 2, false)]
    {
        let change = MinVersions { decryption: Some(decryption), encryption: Some(encryption) };
        assert_eq!(transit.with(change, primary).is_some(), is_valid, "{change:?}");
    }
}

#[test]
fn restore_raises_minimums_again_up_to_the_primary_version() {
    let node = &mut raised(ClusterVersion::NEWEST);
    succeeds(node, import());
    let carried = go_back(node, |node| set_minimum(node, 2));
    assert_eq!(shown(&carried.applied), ["key: minimum versions raised"]);
    go_back(node, |node| set_minimum(node, 0));
    assert_eq!(minimum(node), 2);

    let carried = go_back(node, |node| {
        let (ImportedVersion { id, sealed, .. }, expected) = (version(4), node.key(2).revision);
        succeeds(
            node,
            Command::RotateKey {
                key: KEY,
                version: id,
                sealed: Box::new(sealed),
                expected,
                public_key: None,
            },
        );
        set_minimum(node, 4);
    });
    assert_eq!(minimum(node), 3);
    assert!(shown(&carried.review).iter().any(|item| item.contains("version 3 is usable again")));
}

#[test]
fn change_of_one_minimum_in_another_branch_does_not_undo_the_other() {
    let start = &mut raised(ClusterVersion::NEWEST);
    succeeds(start, import());
    let first = branches::branch(start, 1, |node| set_minimum(node, 3));
    let second = branches::branch(start, 2, |node| {
        let edit =
            LifecycleEdit::SetMinVersions(MinVersions { decryption: None, encryption: Some(2) });
        let expected = node.key(2).revision;
        succeeds(node, LifecycleChange::Edit { key: KEY, edit, expected }.into());
    });
    assert_eq!(minimum(&branches::restore(&second, &[&first]).0), 3);
}
