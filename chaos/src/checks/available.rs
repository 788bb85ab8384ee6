//! During and after a zone loss without other faults, no crypto call fails through the client
//! library or the agent (docs/internals/benchmarks.md, "Zone loss").

use super::Verdict;
use crate::history::{Caller, History, Outcome};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "available",
        "a lost zone alone fails no call through the library or the agent",
        "calls",
    );
    for round in history.rounds.iter().filter(|round| round.is_zone_loss_alone) {
        let during = round.began..*round.whole.as_ref().unwrap_or(&round.mended);
        if history.faults.iter().any(|fault| during.contains(&fault.began) && fault.packets == 0) {
            verdict.add_violation(
                round.began,
                "the zone was not lost: the fault affected no packet".to_owned(),
            );
        }
        let calls = history.calls.iter().filter(|call| {
            matches!(call.caller, Caller::Library(_) | Caller::Agent(_))
                && during.contains(&call.sent)
        });
        for call in calls {
            let is_answered =
                matches!(call.outcome, Outcome::Ciphertext { .. } | Outcome::Plaintext { .. });
            verdict.case(is_answered, call.sent, || {
                format!("{:?} got {:?}", call.caller, call.outcome)
            });
        }
    }
    verdict
}
