//! The stored rate limits of control calls.

use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};

use super::*;

fn stored(node: &Node) -> Option<RateLimits> {
    RateLimitsRecord::load(&node.state, &()).unwrap().map(|record| record.limits)
}

#[test]
fn upgraded_cluster_has_no_rate_limits_until_they_are_set() {
    let mut node = Node::initialized();
    let first = || Command::SetRateLimits { to: RateLimits::INITIAL, expected: None };
    let early = refusal(&mut node, first());
    assert!(matches!(early, Refusal::VersionTooLow { .. }), "{early:?}");

    let to = ClusterVersion::SCALING;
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
