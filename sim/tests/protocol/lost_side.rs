//! A zone and the witness are lost together and return without the other zone. They are a majority,
//! but must acknowledge nothing: operators may have recovered the cluster without them
//! (crates/node/raft/src/boot/peer_confirmation.rs).
//!
//! The recovery itself is not simulated. The lost side cannot detect it, so it must behave the same
//! either way.

use rand::seq::IndexedRandom;

use crate::Scenario;
use crate::invariants::Violation;
use crate::world::WITNESS;
use crate::zone_loss::{FAULT, is_changed_in_time};

/// Runs this scenario on a healthy cluster, and then reconnects the zones.
pub(crate) fn come_back(scenario: &mut Scenario<'_>) -> Result<(), Violation> {
    let world = &mut *scenario.world;
    let zone = *["a", "b"].choose(&mut world.random).expect("there are two");
    let side = [world.data_of(zone), vec![WITNESS]].concat();
    world.note(format_args!("zone {zone} and the witness are lost, and come back alone"));
    world.net.partition(FAULT, &side, &world.all_but(&side));
    side.iter().for_each(|node| world.kill(*node));
    side.iter().for_each(|node| world.start(*node));
    if is_changed_in_time(scenario, side[0])? {
        return Err(format!(
            "zone {zone} and the witness came back alone and acknowledge changes, perhaps beside \
             a recovered cluster"
        ));
    }
    scenario.world.net.heal(FAULT);
    scenario.until_healthy()
}
