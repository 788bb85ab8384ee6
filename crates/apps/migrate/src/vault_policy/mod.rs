//! Translates Vault's ACL policies into a caller's policy (ADR 97).
//!
//! A translation never allows more than its original. Each path on which it allows less is a loss.

mod rules;
mod syntax;
#[cfg(test)]
mod tests;
mod translate;

use twinkeep_client::v1;
use twinkeep_core::mount::MountEngine;

pub use self::rules::{Rules, is_vault_policy};
pub use self::translate::{Mounts, Translation};

/// Returns the mounts of an instance.
pub fn mounts_of(instance: &v1::Instance) -> Mounts {
    let known = |mount: &v1::Mount| {
        let engine = MountEngine::ALL.iter().find(|engine| **engine as i32 == mount.engine)?;
        Some((mount.path.parse().ok()?, *engine))
    };
    instance.mounts.iter().filter_map(known).collect()
}
