//! No packet of the testbed appears on an external interface of the host, although the same filter
//! captures packets on the testbed's own bridge.

use super::Verdict;
use crate::history::{Captured, History};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "contained",
        "none of the testbed's packets leaves the host",
        "outer interfaces",
    );
    let Some(Captured { interfaces, outside, inside: Some(inside) }) = &history.captured else {
        return verdict;
    };
    verdict.cases = interfaces.len() as u64;
    if *outside > 0 || *inside == 0 {
        verdict.add_violation(
            history.length(),
            format!("{outside} packets on {interfaces:?}, and {inside} on the testbed's bridge"),
        );
    }
    verdict
}
