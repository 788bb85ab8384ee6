//! Changing the timing profile.

use twinkeep_core::timing::TimingProfile;

use super::*;

#[test]
fn timing_profile_needs_its_cluster_version_and_a_replay_changes_nothing() {
    let mut node = Node::initialized();
    let set =
        |to, revision| Command::SetTimingProfile { to, expected: Revision::new(revision).unwrap() };
    let stored = |node: &Node| ClusterRecord::load(&node.state, &()).unwrap().unwrap().timing;
    let early = refusal(&mut node, set(TimingProfile::WideArea, 1));
    assert!(matches!(early, Refusal::VersionTooLow { .. }), "{early:?}");

    let to = ClusterVersion::TIMING_PROFILES;
    applied(&mut node, Command::RaiseVersion { to, expected: Revision::FIRST });
    applied(&mut node, set(TimingProfile::WideArea, 2));
    assert_eq!(stored(&node), Some(TimingProfile::WideArea));

    applied(&mut node, set(TimingProfile::Default, 3));
    let replayed = refusal(&mut node, set(TimingProfile::WideArea, 2));
    assert!(matches!(replayed, Refusal::RevisionMismatch { .. }), "{replayed:?}");
    assert_eq!(stored(&node), None);
}
