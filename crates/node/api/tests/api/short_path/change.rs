//! Changes of a node's state before or during calls.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::access::Role;
use twinkeep_core::credential::{CredentialChange, CredentialId};
use twinkeep_core::key::KeyEvent;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_state::command::Command;

use crate::node::{MAIN, TestNode, on_instance};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    DisableKeys,
    RevokeRoles,
    RevokeToken,
    Seal,
    LoseLease,
    /// The lease expires within the keys' grace period.
    StartGrace,
    /// The keys are disabled and enabled, which costs a call an attempt.
    TouchKeys,
}

impl Change {
    pub(super) const ALL: [Self; 7] = [
        Self::DisableKeys,
        Self::RevokeRoles,
        Self::RevokeToken,
        Self::Seal,
        Self::LoseLease,
        Self::StartGrace,
        Self::TouchKeys,
    ];

    pub(super) const fn forbids_use(self) -> bool {
        !matches!(self, Self::StartGrace | Self::TouchKeys)
    }

    pub(super) fn prepare(
        self,
        node: &TestNode,
        keys: &[String],
        token: CredentialId,
    ) -> Box<dyn FnOnce() + Send> {
        let (control, custody, keys) =
            (Arc::clone(&node.control), Arc::clone(&node.custody), keys.to_vec());
        Box::new(move || {
            let move_keys = |event| keys.iter().for_each(|key| control.move_key(key, event));
            match self {
                Self::DisableKeys => move_keys(KeyEvent::Disable),
                Self::RevokeRoles => control.bind("app", &[]),
                Self::RevokeToken => {
                    let revoke =
                        CredentialChange::Revoke { id: token, details: None, whole_chain: false };
                    control.apply(Some("admin"), Command::Credential(Box::new(revoke)));
                }
                Self::Seal => custody.seal(),
                Self::LoseLease => control.set_freshness(Freshness::Stale { age: None }),
                Self::StartGrace => {
                    control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(9)) })
                }
                Self::TouchKeys => {
                    [KeyEvent::Disable, KeyEvent::Enable].into_iter().for_each(move_keys)
                }
            }
        })
    }

    /// A revoked token stays revoked.
    pub(super) fn undo(self, node: &TestNode, keys: &[String]) {
        match self {
            Self::DisableKeys => {
                keys.iter().for_each(|key| node.control.move_key(key, KeyEvent::Enable))
            }
            Self::RevokeRoles => node.bind("app", &[on_instance(Role::KeyUser, MAIN)]),
            Self::Seal => node.custody.unseal(),
            Self::LoseLease | Self::StartGrace => node.control.set_freshness(Freshness::Fresh),
            Self::RevokeToken | Self::TouchKeys => {}
        }
    }
}
