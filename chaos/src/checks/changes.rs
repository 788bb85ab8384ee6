//! Groups calls by idempotency token: all attempts with one token are one change.

use std::collections::BTreeMap;

use crate::history::{Call, CallKind, History, Micros, Outcome};

/// All calls with one token, in the order in which they returned. Never empty.
pub(super) struct Change<'h>(pub(super) Vec<&'h Call>);

/// Returns the changes of a history.
pub(super) fn changes(history: &History) -> Vec<Change<'_>> {
    let mut by_token: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in &history.calls {
        if let Some(token) = call.ask.token() {
            by_token.entry(token).or_default().push(call);
        }
    }
    by_token.into_values().map(Change).collect()
}

impl<'h> Change<'h> {
    pub(super) fn ask(&self) -> &'h CallKind {
        &self.0[0].ask
    }

    /// Returns when it was first sent.
    pub(super) fn sent(&self) -> Micros {
        self.0[0].sent
    }

    /// Returns the first call with a known outcome.
    pub(super) fn decided(&self) -> Option<&'h Call> {
        self.0.iter().copied().find(|call| !call.outcome.is_failure())
    }

    /// Tells whether the change was applied, or its outcome is unknown.
    pub(super) fn may_have_happened(&self) -> bool {
        match self.decided() {
            Some(call) => call.outcome.key().is_some(),
            None => self.0.iter().any(|call| matches!(call.outcome, Outcome::Unknown(_))),
        }
    }
}
