//! Translates Vault's ACL policies into a caller's policy (ADR 97).
//!
//! A translation never allows more than its original. Each path on which it allows less is a loss.

mod rules;
mod syntax;
#[cfg(test)]
mod tests;
mod translate;

pub(crate) use self::rules::{Rules, is_vault_policy};
pub(crate) use self::translate::Mounts;
