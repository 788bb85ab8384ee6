//! The role of share holders.

use twinkeep_core::access::{Grant, Role, Scope};

use super::secrets::{raised, succeeds};
use super::*;

#[test]
fn unsealer_is_stored_as_6() {
    assert_eq!(minicbor::to_vec(Role::Unsealer).unwrap(), [6]);
    let grant = || Command::SetBinding {
        caller: caller("holder"),
        grants: vec![Grant { role: Role::Unsealer, scope: Scope::Cluster }],
        expected: None,
    };
    succeeds(&mut raised(version::UNSEALER_ROLE), grant());
}
