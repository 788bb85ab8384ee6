//! A root rotation completes once the faults end, and every data node is then unsealed with the
//! new key and has retired the old one (docs/operations/root-key.md, "Interruptions").

use super::Verdict;
use crate::history::{History, RootRotation};
use crate::plan::Node;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "root",
        "a root rotation completes, and every data node unseals with the new key",
        "rotations",
    );
    for rotation in &history.root_rotations {
        let problem = problem_of(rotation);
        verdict.case(problem.is_none(), rotation.at, || problem.unwrap_or_default());
    }
    verdict
}

fn problem_of(RootRotation { old_label, new_label, nodes, .. }: &RootRotation) -> Option<String> {
    let label = match new_label {
        Ok(label) if label != old_label => label,
        Ok(_) => return Some(format!("the root key is still {old_label}")),
        Err(why) => return Some(format!("the ceremony did not complete: {why}")),
    };
    Node::DATA.into_iter().find_map(|node| {
        match nodes.iter().find(|(one, _)| *one == node).map(|(_, state)| state) {
            Some(Ok(state)) if state.uses_only(label) => None,
            state => Some(format!("after the rotation to {label}, {node} shows {state:?}")),
        }
    })
}
