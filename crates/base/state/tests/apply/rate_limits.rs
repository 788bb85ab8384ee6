//! The stored rate limits of control calls.

use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};

use super::*;

fn stored(node: &Node) -> Option<RateLimits> {
    RateLimitsRecord::load(&node.state, &()).unwrap().map(|record| record.limits)
}

#[test]
fn replay_does_not_undo_a_change_of_the_rate_limits() {
    let mut node = Node::initialized();
    let first = || Command::SetRateLimits { to: RateLimits::INITIAL, expected: None };

    let to = version::SCALING;
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    assert_eq!(stored(&node), None);
    applied(&mut node, first());
    assert_eq!(stored(&node), Some(RateLimits::INITIAL));

    let off = RateLimits::default();
    applied(&mut node, Command::SetRateLimits { to: off, expected: Some(Revision::FIRST) });
    let replayed = refusal(&mut node, first());
    assert!(matches!(replayed, Refusal::RevisionMismatch { .. }), "{replayed:?}");
    assert_eq!(stored(&node), Some(off));
}
