//! Decides whether a secret's stolen value may still work after a recovery from a compromise.
//!
//! A new version proves nothing: it may repeat part of the stolen value, and it does not revoke
//! that value at its source. Only the cluster's own rotation and the owner's confirmation count. No
//! value is decrypted, so the list tells its reader nothing about the values.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::secret::{Secret, SecretRotation, Stage, Version};

/// The stage by which an owner confirms that a version has no stolen part, and that the stolen
/// values are revoked.
const RESOLVED: &str = "ExposureResolved";

/// Why a secret is listed.
#[derive(Clone, Copy)]
pub(super) enum Cause {
    Unchanged,
    Unconfirmed,
    EarlierVersionStaged,
    PossibleRollback,
    Password,
    BothPasswords,
    OtherPassword,
}

impl Cause {
    /// Returns `None` if the secret is not exposed by a recovery at `until_ms`.
    ///
    /// Goes by the time of a value, not by its key: re-encryption does not make a value unknown.
    pub(super) fn of(secret: &Secret, until_ms: UnixMs) -> Option<Self> {
        let cause = Self::of_versions(secret, until_ms)?;
        match &secret.rotation {
            Some(rotation) => Self::of_rotation(secret, rotation, until_ms),
            None => Some(cause),
        }
    }

    /// Returns the reason and the remedy.
    pub(super) fn advice(self) -> (&'static str, &'static str) {
        match self {
            Self::Unchanged => (
                "The secret's current value predates the recovery.",
                "Revoke the value at its source. Store the new value with `twinkeep secret put \
                 NAME --stage ACSCurrent --stage ExposureResolved`.",
            ),
            Self::Unconfirmed => (
                "The secret has a new version, but a patch, a rollback or a repeated write keeps \
                 stolen parts.",
                "Once every stolen part is replaced, and revoked at its source, run `twinkeep \
                 secret stage NAME ExposureResolved --version-id CURRENT`.",
            ),
            Self::EarlierVersionStaged => (
                "ACSCurrent or a custom stage is on a version from before ExposureResolved.",
                "Find the stage with `twinkeep secret versions NAME`, and move or remove it with \
                 `twinkeep secret stage`.",
            ),
            Self::PossibleRollback => (
                "The secret has a version after ExposureResolved, which may be a rollback to a \
                 stolen version.",
                "Check the new value. Then erase the versions before ExposureResolved with \
                 `twinkeep secret destroy-versions`.",
            ),
            Self::Password => (
                "The stolen database password may still log in.",
                "Run `twinkeep secret rotate NAME --force`, then end the open database sessions.",
            ),
            Self::BothPasswords => (
                "The stolen passwords of both database accounts may still log in.",
                "Rotate twice with `twinkeep secret rotate NAME --force`, then end the open \
                 database sessions.",
            ),
            Self::OtherPassword => (
                "The stolen password of the previous database account may still log in.",
                "Rotate once more with `twinkeep secret rotate NAME --force`, then end the open \
                 database sessions.",
            ),
        }
    }

    fn of_versions(secret: &Secret, until_ms: UnixMs) -> Option<Self> {
        let is_stolen = |version: &Version| version.created_ms <= until_ms;
        if is_stolen(secret.current().ok()?) {
            return Some(Self::Unchanged);
        }
        // The secret's own time outlasts pruned versions. An imported version can be older.
        if secret.created_ms > until_ms && !secret.versions.iter().any(is_stolen) {
            return None;
        }
        // On a stolen version, the stage is from an earlier recovery or from the attacker.
        let Some(resolved) = secret.versions.iter().position(|version| {
            !is_stolen(version)
                && secret.stages_of(&version.id).any(|stage| stage.as_str() == RESOLVED)
        }) else {
            return Some(Self::Unconfirmed);
        };
        let earlier = || secret.versions.iter().take(resolved).filter(|one| one.has_value());
        let mut stages = earlier().flat_map(|version| secret.stages_of(&version.id));
        if stages.any(|stage| *stage != Stage::previous()) {
            return Some(Self::EarlierVersionStaged);
        }
        let has_later = secret.versions.iter().skip(resolved + 1).any(Version::has_value);
        (has_later && earlier().next().is_some()).then_some(Self::PossibleRollback)
    }

    /// Accounts alternate, and only the cluster writes a rotating secret. So the last two completed
    /// rotations generated the current and the previous version, one for each account.
    fn of_rotation(secret: &Secret, rotation: &SecretRotation, until_ms: UnixMs) -> Option<Self> {
        let is_replaced = |stage: Stage, rotations: u64| {
            rotation.completed >= rotations
                && secret.staged(&stage).is_ok_and(|version| version.created_ms > until_ms)
        };
        let has_two = rotation.accounts.len() > 1;
        if !is_replaced(Stage::current(), 1) {
            return Some(if has_two { Self::BothPasswords } else { Self::Password });
        }
        (has_two && !is_replaced(Stage::previous(), 2)).then_some(Self::OtherPassword)
    }
}
