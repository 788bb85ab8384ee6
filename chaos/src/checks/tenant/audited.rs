//! Each record in a node's log reaches the bucket once, each acknowledged change has a record
//! there, and the bucket verifies (docs/reference/audit-delivery.md, "Backlogs").
//!
//! A node's disk holds the only copy of its undelivered records, so those of a replaced node may be
//! missing. If its disk was rolled back first, its last manifests and records may also exist twice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::checks::Verdict;
use crate::history::{History, Micros};
use crate::tenant::events::{Change, Record, Trail};

pub(in crate::checks) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("audited", "audit records reach the bucket once", "records and changes");
    if history.writes.is_empty() {
        return verdict;
    }
    let (Some(trail), Some(members)) = (&history.trail, history.members.last()) else {
        return verdict.needs_cases(history);
    };
    let mut copies: BTreeMap<Record, u32> = BTreeMap::new();
    for record in &trail.delivered {
        *copies.entry(*record).or_default() += 1;
    }
    for record in &trail.logged {
        let found = copies.get(record).copied().unwrap_or(0);
        verdict.case(found == 1, record.sent, || {
            format!(
                "the bucket has {found} copies of record {} of node {}",
                record.sequence, record.node
            )
        });
    }
    verdict = verdict.needs_cases(history);
    check_changes(history, trail, &mut verdict);
    for finding in trail.findings.iter().filter(|finding| !is_expected(finding, &members.ids)) {
        verdict.add_violation(trail.at, finding.clone());
    }
    verdict
}

fn check_changes(history: &History, trail: &Trail, verdict: &mut Verdict) {
    let successes = trail.delivered.iter().filter(|record| record.is_ok);
    let recorded: BTreeSet<_> = successes.map(|record| record.sent).collect();
    let losses = possible_losses(history, trail);
    for write in &history.writes {
        if !write.resource.is_audited() || write.change == Change::Create || write.result.is_err() {
            continue;
        }
        let may_be_lost =
            losses.iter().any(|loss| loss.start < write.returned && write.sent < loss.end);
        let is_recorded = recorded.contains(&write.sent);
        if is_recorded || !may_be_lost {
            verdict.case(is_recorded, write.sent, || {
                format!("the bucket has no record of {:?} on {:?}", write.change, write.resource)
            });
        }
    }
}

/// Returns, for each replaced node, the time from the last call that it delivered to the end of the
/// round that replaced it.
fn possible_losses(history: &History, trail: &Trail) -> Vec<Range<Micros>> {
    let mut losses = Vec::new();
    for (before, after) in history.members.iter().zip(history.members.iter().skip(1)) {
        for id in before.ids.iter().filter(|id| !after.ids.contains(id)) {
            let delivered = trail.delivered.iter().filter(|record| record.node == *id);
            // A disk that was rolled back in this round may have delivered later calls than those
            // it lost.
            let last = delivered.map(|record| record.sent).max().unwrap_or(0).min(before.at);
            losses.push(last..after.at);
        }
    }
    losses
}

/// Tells whether the injected faults explain a finding of `twinkeep audit verify`.
fn is_expected(finding: &str, members: &[u64]) -> bool {
    let has = |phrases: [&str; 2]| phrases.iter().any(|phrase| finding.contains(phrase));
    let between = |start, end| finding.split_once(start)?.1.split_once(end)?.0.parse().ok();
    let node: Option<u64> = between(", node ", ':').or_else(|| between("_node-", '_'));
    // These two compare wall clocks, which are skewed. The comparison with the logs covers what
    // they would detect.
    has(["its manifests stop at", "its last manifest is missing"])
        || (node.is_some_and(|id| !members.contains(&id)) && !has([" is invalid", " was changed"]))
}
