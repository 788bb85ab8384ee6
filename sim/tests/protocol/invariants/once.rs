//! A write with an idempotency token is applied once, however often it arrives
//! (`twinkeep_state::idempotency::TokenRecord`; Ongaro and Ousterhout, 8).
//!
//! [`super::history`] checks that a retry gets the same response as the first attempt.

use super::{Violation, node_with};
use crate::load::SECOND;
use crate::world::World;

/// Looks for the key that only repetitions create.
pub(super) fn check_at_end(world: &World) -> Result<(), Violation> {
    match node_with(world, SECOND) {
        Some(node) => Err(format!("node {node} has two keys for one token")),
        None => Ok(()),
    }
}
