//! What [scenarios](crate::scenarios) look at themselves, and the chains of the audit logs. One that could not be played counts as
//! broken.

use super::Verdict;
use crate::history::History;

pub(super) fn look(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "promises",
        "damage is refused and healed; certificates end; audit chains hold",
        "promises",
    );
    for promise in &history.promises {
        let broken = promise.broken.as_deref();
        verdict.case(broken.is_none(), promise.at, || {
            format!("{}: {}", promise.what, broken.unwrap_or_default())
        });
    }
    verdict
}
