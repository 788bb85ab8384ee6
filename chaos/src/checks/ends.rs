//! A node exits by itself only because of its own disk, and then with code 1 and an error line,
//! never a panic or a signal (docs/runbook.md).

use super::Verdict;
use crate::history::History;

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("ends", "no node exits unexpectedly or without logging the cause", "ends");
    for end in &history.ends {
        let is_orderly = end.status == "exit status: 1"
            && end.said.starts_with("twinkeepd: ")
            && !end.said.contains("panic");
        verdict.case(end.has_reason && is_orderly, end.at, || {
            format!("{} exited, {}: {}", end.node, end.status, end.said)
        });
    }
    verdict
}
