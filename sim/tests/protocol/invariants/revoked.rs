//! Once a disable is acknowledged as effective everywhere, no node uses the key for a call that is
//! sent later (docs/internals/protocol.md, "Freshness").

use std::time::Duration;

use twinkeep_core::id::Revision;
use twinkeep_core::record::{KeyRecord, Record};

use super::Violation;
use crate::load::{Load, key, may_use};
use crate::world::{WITNESS, World};

/// Tries a key on every node at the moment of the response. Callers rarely do: they are blocked on
/// partitioned nodes, whose leases soon expire.
pub(super) fn check_at_once(
    world: &World,
    number: u8,
    disabled: Revision,
) -> Result<(), Violation> {
    for (node, running) in world.running.iter().filter(|(node, _)| **node != WITNESS) {
        let record = KeyRecord::load(&running.state.latest(), &key(number));
        // A later revision may have enabled it again.
        let is_behind =
            record.expect("the state can be read").is_some_and(|record| record.revision < disabled);
        if is_behind && may_use(&running.node, &running.state, key(number)) {
            return Err(format!(
                "key {number} is disabled everywhere, and node {node} still uses it"
            ));
        }
    }
    Ok(())
}

/// Checks a call that used a key.
pub(super) fn check(load: &Load, number: u8, called: Duration) -> Result<(), Violation> {
    match load.keys[&number].disabled {
        Some(disabled) if called > disabled => Err(format!(
            "key {number} was used for a call of {called:?}, and disabled everywhere at \
             {disabled:?}"
        )),
        _ => Ok(()),
    }
}
