//! No state that a caller has seen is lost, and all data nodes have the same state at the end
//! (docs/internals/protocol.md, "Durability guarantees").

use std::collections::BTreeMap;

use super::Verdict;
use crate::history::History;
use crate::plan::Node;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "durable",
        "every acknowledged change is on every data node in the end",
        "keys on nodes",
    );
    if history.is_aborted() {
        return verdict;
    }
    let mut newest = BTreeMap::new();
    for call in &history.calls {
        if let Some(key) = call.outcome.key() {
            let known = newest.entry(&key.id).or_insert((key.revision, call.returned));
            *known = (*known).max((key.revision, call.returned));
        }
    }
    for node in Node::DATA {
        let Some(listed) = history.listed.iter().find(|listed| listed.node == node) else {
            verdict.add_violation(history.length(), format!("{node} did not list its keys"));
            continue;
        };
        let has: BTreeMap<_, _> = listed.keys.iter().map(|key| (&key.id, key.revision)).collect();
        for (key, (revision, at)) in &newest {
            let found = has.get(key);
            verdict.case(found >= Some(revision), *at, || {
                format!("{key} was at revision {revision}, and {node} has {found:?}")
            });
        }
        if listed.keys != history.listed[0].keys {
            verdict.add_violation(
                listed.at,
                format!("{node} and {} have different keys", history.listed[0].node),
            );
        }
    }
    verdict
}
