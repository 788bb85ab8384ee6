//! The assertions of the [scenarios](crate::scenarios) themselves, and the audit logs' hash chains.
//! A scenario that could not run counts as a violation.

use super::Verdict;
use crate::history::History;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "promises",
        "damage is refused and healed; certificates expire; audit chains verify",
        "promises",
    );
    for promise in &history.promises {
        let failure = promise.broken.as_deref();
        verdict.case(failure.is_none(), promise.at, || {
            format!("{}: {}", promise.what, failure.unwrap_or_default())
        });
    }
    verdict
}
