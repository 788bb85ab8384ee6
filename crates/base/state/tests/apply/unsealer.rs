//! The role of share holders.

use twinkeep_core::access::{Grant, Role, Scope};

use super::secrets::{raised, refusal, succeeds};
use super::*;

#[test]
fn unsealer_is_stored_as_6_and_only_from_version_14() {
    assert_eq!(minicbor::to_vec(Role::Unsealer).unwrap(), [6]);
    let grant = || Command::SetBinding {
        caller: caller("holder"),
        grants: vec![Grant { role: Role::Unsealer, scope: Scope::Cluster }],
        expected: None,
    };
    assert_eq!(grant().min_version(), ClusterVersion(14));
    let refused = refusal(&mut raised(ClusterVersion::SECRETS), grant());
    assert!(matches!(refused, Refusal::VersionTooLow { .. }), "{refused:?}");
    succeeds(&mut raised(ClusterVersion::UNSEALER_ROLE), grant());
}
