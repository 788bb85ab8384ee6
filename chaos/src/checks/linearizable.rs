//! The changes of a key, and its final state on every node, are linearizable; see
//! [`twinkeep_testkit::history::linear`]. Each key is checked separately.
//!
//! `DescribeKey` reads the node's local state and has a weaker guarantee: [`super::monotonic`].

use std::collections::BTreeMap;

use twinkeep_core::id::Revision;
use twinkeep_core::key::{KeyEvent, KeyState};
use twinkeep_testkit::history::keys::{Key, KeyCall, Operation, Response};
use twinkeep_testkit::history::linear::is_linearizable;

use super::Verdict;
use super::changes::{Change, changes};
use crate::history::{CallKind, History, is_enabled_at};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("linearizable", "the changes of each key are linearizable", "keys");
    let mut by_key: BTreeMap<&str, Vec<KeyCall>> = BTreeMap::new();
    for change in changes(history) {
        if let Some((key, call)) = as_call(&change) {
            by_key.entry(key).or_default().push(call);
        }
    }
    for listed in &history.listed {
        for key in &listed.keys {
            let returned = Some((listed.at, key_state(key.is_enabled, key.revision)));
            // A key whose creation no caller saw was never changed.
            if let Some(calls) = by_key.get_mut(&*key.id) {
                calls.push(KeyCall { called: listed.at, returned, operation: Operation::Read });
            }
        }
    }
    for (key, calls) in by_key {
        let first = calls.iter().map(|call| call.called).min().unwrap_or(0);
        verdict.case(is_linearizable(&Key::default(), &calls), first, || {
            format!("no order explains the {} calls about {key}", calls.len())
        });
    }
    verdict.needs_cases(history)
}

/// Returns a change with its key, or `None` if it was certainly not applied or its key is unknown.
fn as_call<'h>(change: &Change<'h>) -> Option<(&'h str, KeyCall)> {
    let decided = change.decided();
    // The response to a retry shows the key's later state, so use the request.
    let (key, operation, made) = match change.ask() {
        CallKind::Flip { key, expected, .. } => {
            let event = if is_enabled_at(*expected) { KeyEvent::Disable } else { KeyEvent::Enable };
            (key, Operation::Move(event, revision(*expected)), expected + 1)
        }
        _ => (&decided?.outcome.key()?.id, Operation::Create, 1),
    };
    let returned = decided.map(|call| match call.outcome.key() {
        Some(_) => (call.returned, key_state(is_enabled_at(made), made)),
        None => (call.returned, Response::Changed),
    });
    let counts = decided.is_some() || change.may_have_happened();
    counts.then_some((key, KeyCall { called: change.sent(), returned, operation }))
}

fn key_state(is_enabled: bool, number: u64) -> Response {
    Response::State(
        if is_enabled { KeyState::Enabled } else { KeyState::Disabled },
        revision(number),
    )
}

/// No key has revision 0; [`super::monotonic`] reports a response that shows it.
fn revision(number: u64) -> Revision {
    Revision::new(number).unwrap_or(Revision::FIRST)
}
