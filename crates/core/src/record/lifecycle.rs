//! The lifecycle fields of a key's record.

use std::collections::BTreeMap;

use crate::clock::UnixMs;
use crate::key::KeyState;
use crate::name::alias::AliasName;
use crate::record::policy::Policy;
use crate::tag::Tags;
use crate::transit::Transit;
use crate::xks::ExternalKeyId;

/// The lifecycle fields of a key's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Lifecycle {
    /// Its aliases.
    #[n(0)]
    pub aliases: BTreeMap<AliasName, AliasTimes>,
    /// Its tags.
    #[n(1)]
    pub tags: Tags,
    /// Automatic rotation, if it is on.
    #[n(2)]
    pub rotation: Option<KeyRotation>,
    /// When it is to be destroyed, or was.
    #[n(3)]
    pub deletion_ms: Option<UnixMs>,
    /// Whether deletion is refused.
    #[n(4)]
    pub protected: bool,
    /// Whether it was disabled when it became pending deletion or pending import.
    #[n(5)]
    pub was_disabled: bool,
    /// Whether its material is deleted.
    #[n(6)]
    pub material_deleted: bool,
    /// When its imported material expires.
    #[n(7)]
    pub material_expires_ms: Option<UnixMs>,
    /// Whether it is destroyed and its HSM may still hold its objects.
    #[n(8)]
    pub hsm_objects_left: bool,
    /// The key that it uses at its external instance's proxy.
    #[n(9)]
    pub external_key_id: Option<ExternalKeyId>,
    /// Its policy.
    #[n(10)]
    pub policy: Option<Box<Policy>>,
    /// Whether its scheduled destruction waits for the secrets that use it. Needs cluster version
    /// 15.
    #[cbor(n(11), with = "crate::cbor::omit_default", has_nil)]
    pub deletion_held: bool,
    /// Present if it is a transit key. Needs cluster version 20.
    #[n(12)]
    pub transit: Option<Transit>,
    /// The aliases that it has lost, oldest first. Denies still match them. Needs cluster version
    /// 22.
    #[cbor(n(13), with = "crate::cbor::omit_default", has_nil)]
    pub former_aliases: Vec<AliasName>,
}

impl Lifecycle {
    /// Returns the state of a key whose deletion was cancelled or whose material is back. Neither
    /// enables a disabled key.
    #[must_use]
    pub const fn idle_state(&self) -> KeyState {
        match (self.material_deleted, self.was_disabled) {
            (true, _) => KeyState::PendingImport,
            (false, true) => KeyState::Disabled,
            (false, false) => KeyState::Enabled,
        }
    }
}

/// A key's automatic rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeyRotation {
    /// Days between rotations.
    #[n(0)]
    pub period_days: u32,
    /// When the primary version was created.
    #[n(1)]
    pub last_ms: UnixMs,
}

/// When an alias was created and last moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AliasTimes {
    /// When it was created.
    #[n(0)]
    pub created_ms: UnixMs,
    /// When its target was last set.
    #[n(1)]
    pub updated_ms: UnixMs,
}
