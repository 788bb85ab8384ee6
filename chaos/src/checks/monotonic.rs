//! A client never sees a key vanish or its revision decrease, whichever node responds, nor a state
//! that the key did not have at that revision (`min_state_index` in docs/internals/rust-client.md).

use std::collections::BTreeMap;

use super::Verdict;
use crate::history::{CallKind, Caller, History, Outcome, is_enabled_at};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("monotonic", "no client sees a key's revision go back", "answers");
    let mut newest = BTreeMap::new();
    for call in &history.calls {
        if let (Caller::Admin(_), Outcome::Wrong(why)) = (call.caller, &call.outcome) {
            verdict.add_violation(call.returned, format!("{:?} got: {why}", call.ask));
        }
        let Some(key) = call.outcome.key() else { continue };
        let known = newest.entry((call.caller, &key.id)).or_insert(1);
        let least = match call.ask {
            CallKind::Flip { expected, .. } => (expected + 1).max(*known),
            _ => *known,
        };
        verdict.case(
            key.revision >= least && key.is_enabled == is_enabled_at(key.revision),
            call.returned,
            || format!("{:?} was shown {key:?}, and knew of revision {least}", call.caller),
        );
        *known = key.revision.max(least);
    }
    verdict.needs_cases(history)
}
