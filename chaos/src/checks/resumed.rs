//! While a zone is lost and nothing else is wrong, each kind of write is acknowledged
//! (docs/internals/benchmarks.md, "Zone loss").
//!
//! The report shows each kind's time beside its target. A missed target is no violation, because
//! the testbed shares its cores with the load.

use super::Verdict;
use crate::history::History;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("resumed", "every kind of write resumes while a zone is lost", "writes");
    for loss in &history.zone_losses {
        for write in &loss.writes {
            verdict.case(write.took_ms.is_ok(), loss.at, || {
                write.took_ms.clone().err().unwrap_or_default()
            });
        }
    }
    verdict
}
