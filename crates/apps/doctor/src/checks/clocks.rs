//! Findings about the nodes' clocks and the cluster time.

use twinkeep_core::clock::SKEW_MAX_MS;

use super::peers::pairs;
use super::{Facts, Finding, note, warning};

/// Clock skew above this is reported.
const CLOCK_SKEW_WARNING_MS: u64 = 1_000;

pub(super) fn clocks(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for (one, other, apart_ms) in pairs(facts, |peer| peer.clock_ahead_ms.unsigned_abs()) {
        if apart_ms <= CLOCK_SKEW_WARNING_MS {
            continue;
        }
        let seconds = apart_ms / 1000;
        let bound = SKEW_MAX_MS / 1000;
        let effect = match apart_ms > SKEW_MAX_MS {
            true => format!(
                "more than {bound} s: a leader with a wrong clock stalls the cluster time, so \
                 nothing expires and no scheduled task runs"
            ),
            false => format!("and at {bound} s the cluster time may stall"),
        };
        let text = format!("the clocks of nodes {one} and {other} are {seconds} s apart, {effect}");
        found.push(warning(
            "clocks-apart",
            text,
            "synchronize both hosts with the same time servers (chrony)",
        ));
    }
    let paused = facts.nodes.iter().filter(|n| n.own.as_ref().is_some_and(|own| own.may_be_paused));
    let paused: Vec<_> = paused.map(|node| node.id.to_string()).collect();
    if !paused.is_empty() {
        let text = format!(
            "nodes that cannot detect when their VM is paused: {}. A paused VM may use a key \
             based on state older than its freshness lease, until its wall clock is corrected",
            paused.join(", ")
        );
        let hint = "do not suspend or migrate these VMs while revocations must be guaranteed";
        found.push(note("pauses-unknown", text, hint));
    }
    found
}

/// Reports a replicated clock that is ahead of every data node's wall clock.
pub(super) fn cluster_clock(facts: &Facts) -> Option<Finding> {
    let current =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).filter(|own| own.is_fresh);
    let ahead_ms =
        current.map(|own| own.cluster_clock_ahead_ms).min().filter(|ms| *ms > SKEW_MAX_MS)?;
    let text = format!(
        "the cluster time is {} s ahead of the nodes' clocks, which must have been stepped back. \
         Writes succeed, but are dated in the future; nothing expires, and admissions may be \
         refused",
        ahead_ms / 1000
    );
    Some(warning(
        "cluster-clock-ahead",
        text,
        "if the nodes' clocks are correct now, `twinkeep cluster set-clock --yes`",
    ))
}
