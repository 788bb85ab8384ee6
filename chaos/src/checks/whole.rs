//! Liveness: within 30 s after the faults end, and with one `zone undrain`, five voters follow one
//! leader in sync mode.

use super::Verdict;
use crate::history::History;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("whole", "the cluster is healthy within 30 s of the faults' end", "rounds");
    for round in &history.rounds {
        verdict.case(round.whole.is_ok(), round.mended, || {
            round.whole.clone().err().unwrap_or_default()
        });
    }
    verdict
}
