//! Once a disable is acknowledged as effective everywhere, no node uses the key for a later call
//! until the key is enabled again (docs/internals/protocol.md, "Freshness").

use std::collections::BTreeMap;

use super::Verdict;
use super::changes::changes;
use crate::history::{CallKind, History, Micros, Outcome};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "revoked",
        "no node uses a key that is disabled everywhere",
        "calls for such keys",
    );
    let times = disabled_intervals(history);
    let mut was_usable = false;
    for call in history.calls.iter().filter(|call| !call.outcome.is_failure()) {
        let CallKind::Encrypt { key } = &call.ask else { continue };
        let Some(own) = times.get(key.as_str()) else { continue };
        let is_used = matches!(call.outcome, Outcome::Ciphertext { .. });
        was_usable |= is_used;
        if let Some((from, _)) =
            own.iter().find(|(from, until)| *from < call.sent && call.returned < *until)
        {
            verdict.case(!is_used, call.sent, || {
                format!(
                    "{key} was used for {:?}, {} ms after it was disabled everywhere",
                    call.caller,
                    (call.sent - from) / 1000
                )
            });
        }
    }
    // Refusals prove nothing for a key that was never usable.
    if !was_usable {
        verdict.cases = 0;
    }
    verdict.needs_cases(history)
}

/// Returns, for each key, the intervals from such an acknowledgement to the sending of the first
/// enable that may follow it.
fn disabled_intervals(history: &History) -> BTreeMap<&str, Vec<(Micros, Micros)>> {
    let changes = changes(history);
    let mut first_sent: BTreeMap<(&str, u64), Micros> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.may_have_happened()) {
        if let CallKind::Flip { key, expected, .. } = change.ask() {
            let first = first_sent.entry((key, *expected)).or_insert(Micros::MAX);
            *first = change.sent().min(*first);
        }
    }
    let mut times: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for call in &history.calls {
        if let (CallKind::Flip { key, expected, .. }, Outcome::Revoked(_)) =
            (&call.ask, &call.outcome)
        {
            let until =
                first_sent.get(&(key.as_str(), expected + 1)).copied().unwrap_or(Micros::MAX);
            times.entry(key).or_default().push((call.returned, until));
        }
    }
    times
}
