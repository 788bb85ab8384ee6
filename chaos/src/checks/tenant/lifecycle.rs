//! Each change of a resource is applied once, and each read shows a state that its node was allowed
//! to have.
//!
//! A change may be visible from when it was first sent, whatever its outcome. Once acknowledged, it
//! must be visible to (docs/internals/protocol.md, "Freshness"):
//!
//! - a read that requires its `state_index`;
//! - a later use, if it was a deletion or `effective_everywhere`;
//! - a use more than one lease later, unless the node reports that it relies on a grace period.

use crate::checks::Verdict;
use crate::history::{History, Micros, SECOND};
use crate::plan::Node;
use crate::tenant::events::{Change, Read, Resource, Response, State, Write};
use crate::testbed::FRESHNESS_LEASE_MS;

/// The freshness lease with a margin.
pub(super) const LEASE: Micros = FRESHNESS_LEASE_MS as Micros * 1000 + SECOND / 2;
const UNIT: &str = "changes and reads";

pub(in crate::checks) fn rotation(history: &History) -> Verdict {
    let rule = "rotations apply once; old versions decrypt";
    check(history, Resource::RotatedKey, Verdict::new("rotation", rule, UNIT))
}

pub(in crate::checks) fn deletion(history: &History) -> Verdict {
    let rule = "no node uses a key that is pending deletion";
    check(history, Resource::DeletedKey, Verdict::new("deletion", rule, UNIT))
}

pub(in crate::checks) fn secrets(history: &History) -> Verdict {
    let rule = "no secret read is wrong, deleted or too old";
    check(history, Resource::Secret, Verdict::new("secrets", rule, UNIT))
}

pub(in crate::checks) fn instances(history: &History) -> Verdict {
    let rule = "quota changes persist; a release stops key use";
    check(history, Resource::Instance, Verdict::new("instances", rule, UNIT))
}

fn check(history: &History, resource: Resource, mut verdict: Verdict) -> Verdict {
    if history.writes.is_empty() {
        return verdict;
    }
    let steps = replay(history, resource, &mut verdict);
    // Reads of a resource that never changed prove nothing.
    verdict = verdict.needs_cases(history);
    let reads = history.reads.iter().filter(|read| read.resource == resource);
    for read in reads.clone() {
        if matches!(read.response, Response::Failed(_)) && !read.is_final {
            continue;
        }
        let possible = &steps[..steps.partition_point(|(write, _)| write.sent < read.returned)];
        let oldest = possible.iter().rposition(|(write, _)| must_see(read, write)).unwrap_or(0);
        let allowed = possible[oldest..].iter().map(|(_, state)| *state);
        verdict.case(allowed.clone().rev().any(|state| shows(read, state)), read.sent, || {
            let (first, last) = (allowed.clone().next(), allowed.clone().next_back());
            format!("{} returned {:?}; expected {first:?} to {last:?}", read.node, read.response)
        });
    }
    for node in Node::DATA {
        if !history.is_aborted() && !reads.clone().any(|read| read.is_final && read.node == node) {
            verdict
                .add_violation(history.length(), format!("the final state of {node} was not read"));
        }
    }
    verdict
}

/// Checks the responses to a resource's writes, and returns each write with the state after it.
fn replay<'h>(
    history: &'h History,
    resource: Resource,
    verdict: &mut Verdict,
) -> Vec<(&'h Write, State)> {
    let mut writes = history.writes.iter().filter(|write| write.resource == resource);
    let Some(created @ Write { result: Ok(ack), .. }) = writes.next() else { return Vec::new() };
    let (mut state, mut steps) = (ack.state, vec![(created, ack.state)]);
    for write in writes {
        let expected = state.after(write.change);
        // Continuing from the response reports a lost or repeated change only once.
        state = write.result.as_ref().map_or(expected, |ack| ack.state);
        match &write.result {
            Ok(_) => verdict.case(state == expected, write.returned, || {
                format!("{:?} returned {state:?}; expected {expected:?}", write.change)
            }),
            Err(_) if history.is_aborted() => {}
            Err(error) => verdict
                .add_violation(write.sent, format!("{:?} never succeeded: {error}", write.change)),
        }
        steps.push((write, state));
    }
    steps
}

fn must_see(read: &Read, write: &Write) -> bool {
    let Ok(ack) = &write.result else { return false };
    match read.response {
        _ if ack.state_index <= read.min_state_index => true,
        // No key has more than the default grace period, so no deletion may be pending.
        Response::Used { .. } if ack.effective_everywhere || write.change == Change::Delete => {
            write.returned < read.sent
        }
        Response::Used { is_stale: false, .. } => write.returned + LEASE < read.sent,
        // Descriptions and refusals need no lease.
        _ => false,
    }
}

/// Tells whether a node with this state may give the read's response.
fn shows(read: &Read, state: State) -> bool {
    match read.response {
        Response::Described(shown) => shown == state,
        Response::Refused => state.is_deleted,
        Response::Used { version, is_stale } => {
            // A node encrypts with the previous version until it knows that a rotation is durable.
            let lag = u64::from(read.resource != Resource::Secret);
            !state.is_deleted
                && (!is_stale || read.resource.has_grace())
                && version.is_none_or(|used| (used..=used + lag).contains(&state.version))
        }
        Response::Wrong(_) | Response::Failed(_) => false,
    }
}
