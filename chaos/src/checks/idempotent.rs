//! A token has one effect, and a retry gets the same response. A change that was reported as not
//! applied is never applied (`idempotency_token` in proto/twinkeep/v1/key.proto).

use std::collections::BTreeMap;

use super::Verdict;
use super::changes::changes;
use crate::history::{Call, History};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("idempotent", "a retried change is applied once", "changes");
    let mut made: BTreeMap<&str, usize> = BTreeMap::new();
    for key in history.listed.first().into_iter().flat_map(|listed| &listed.keys) {
        *made.entry(&key.token).or_default() += 1;
    }
    for change in changes(history) {
        let token = change.ask().token().unwrap_or_default();
        let told = |call: &Call| call.outcome.key().map(|key| key.id.clone());
        let mut responses =
            change.0.iter().filter(|call| !call.outcome.is_failure()).map(|call| told(call));
        let first = responses.next();
        verdict.case(responses.all(|later| Some(later) == first), change.sent(), || {
            format!("token {token} got two different responses")
        });
        let keys = made.get(token).copied().unwrap_or(0);
        if keys > usize::from(change.may_have_happened()) {
            verdict.add_violation(change.sent(), format!("token {token} created {keys} keys"));
        }
    }
    verdict.needs_cases(history)
}
