//! The steps of a CA rotation.

use twinkeep_core::ca::{self, CaChange, CaEdit, CaRecord, CaRefusal, CaSet};
use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::record::SealedBlob;

use super::*;

fn at_version(to: ClusterVersion) -> Node {
    let mut node = Node::initialized();
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    node
}

fn ca_keys(generation: u32) -> Vec<SealedRecord> {
    let key = |name| {
        let (kind, instance, record_key) = ca::key_id(name, generation);
        let blob = SealedBlob::from_envelope(vec![0xce; 12]);
        SealedRecord { kind, instance, record_key, revision: Revision::FIRST, schema: 1, blob }
    };
    ca::NAMES.map(key).to_vec()
}

fn start_with(generation: u32, keys: Vec<SealedRecord>) -> CaEdit {
    let root = || generation.to_be_bytes().to_vec();
    let roots = Roots { node: root(), caller: root(), endpoint: root() };
    let first_created_ms = generation.into();
    CaEdit::Start { set: CaSet { generation, roots }, keys, first_created_ms }
}

fn start(generation: u32) -> CaEdit {
    start_with(generation, ca_keys(generation))
}

fn stored(node: &Node) -> Option<CaRecord> {
    CaRecord::load(&node.state, &()).unwrap()
}

fn change(node: &Node, edit: CaEdit) -> Command {
    CaChange { edit, expected: stored(node).map(|record| record.revision) }.into()
}

fn take_step(node: &mut Node, edit: CaEdit) -> Result<(), Refusal> {
    let command = change(node, edit);
    match node.apply_one(command) {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused(refusal) => Err(refusal),
    }
}

fn cluster_record(node: &Node) -> ClusterRecord {
    ClusterRecord::load(&node.state, &()).unwrap().unwrap()
}

fn stored_keys(node: &Node, generation: u32) -> usize {
    let load = |name| SealedRecord::load(&node.state, &ca::key_id(name, generation)).unwrap();
    ca::NAMES.into_iter().filter_map(load).count()
}

#[test]
fn rotation_swaps_the_roots_and_erases_the_dropped_keys() {
    let node = &mut at_version(version::ROOT_ROTATION);
    for key in ca_keys(0) {
        key.store(&mut node.state);
    }
    // Never read again: `trusted` must not depend on how old it is.
    let first = cluster_record(node);
    let trusted = |node: &Node| ca::trusted(&node.state, &first).unwrap();
    let old = CaSet { generation: 0, roots: first.roots.clone() };
    assert_eq!(trusted(node), std::slice::from_ref(&old));

    take_step(node, start(1)).unwrap();
    let new = stored(node).unwrap().other.unwrap();
    assert_eq!(trusted(node), [old.clone(), new.clone()]);
    assert_eq!(cluster_record(node), first);

    let swap = change(node, CaEdit::Swap);
    applied(node, swap.clone());
    assert!(matches!(refusal(node, swap), Refusal::RevisionMismatch { .. }));
    assert_eq!(trusted(node), [new.clone(), old]);
    assert_eq!(cluster_record(node).roots, new.roots);
    assert_ne!(cluster_record(node).revision, first.revision);

    take_step(node, CaEdit::DropOther).unwrap();
    assert_eq!(trusted(node), [new]);
    assert_eq!((stored_keys(node, 0), stored_keys(node, 1)), (0, 3));
    assert_eq!(Erasure::load(&node.state, &()).unwrap(), Some(Erasure { index: node.index }));
}

#[test]
fn start_needs_an_unused_generation_with_its_three_keys() {
    let node = &mut at_version(version::ROOT_ROTATION);
    for edit in [CaEdit::Swap, CaEdit::DropOther] {
        assert_eq!(take_step(node, edit), Err(Refusal::Ca(CaRefusal::NotStarted)));
    }
    let used = Err(Refusal::Ca(CaRefusal::GenerationUsed));
    assert_eq!(take_step(node, start(0)), used);
    let same_thrice = vec![ca_keys(1).remove(0); 3];
    for keys in
        [ca_keys(0), ca_keys(1).split_off(1), [ca_keys(1), ca_keys(0)].concat(), same_thrice]
    {
        assert_eq!(take_step(node, start_with(1, keys)), Err(Refusal::SealedElsewhere));
    }
    assert_eq!((stored(node), stored_keys(node, 1)), (None, 0));

    take_step(node, start(1)).unwrap();
    assert_eq!(take_step(node, start(2)), Err(Refusal::Ca(CaRefusal::InProgress)));
    take_step(node, CaEdit::DropOther).unwrap();
    assert_eq!(take_step(node, start(1)), used);
    take_step(node, start(2)).unwrap();
    assert_eq!(stored(node).unwrap().first_created_ms, 1);
}
