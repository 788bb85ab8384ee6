//! Changing the timing profile.

use twinkeep_core::timing::TimingProfile;

use super::*;

#[test]
fn replay_does_not_change_the_timing_profile() {
    let mut node = Node::initialized();
    let set =
        |to, revision| Command::SetTimingProfile { to, expected: Revision::new(revision).unwrap() };
    let stored = |node: &Node| ClusterRecord::load(&node.state, &()).unwrap().unwrap().timing;

    let to = version::TIMING_PROFILES;
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    applied(&mut node, set(TimingProfile::WideArea, 2));
    assert_eq!(stored(&node), Some(TimingProfile::WideArea));

    applied(&mut node, set(TimingProfile::Default, 3));
    let replayed = refusal(&mut node, set(TimingProfile::WideArea, 2));
    assert!(matches!(replayed, Refusal::RevisionMismatch { .. }), "{replayed:?}");
    assert_eq!(stored(&node), None);
}
