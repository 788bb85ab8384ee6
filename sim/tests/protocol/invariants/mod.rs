//! The invariants that must hold under any faults. Each file has one invariant and its source.

mod agreement;
mod applied;
mod durable;
mod forged;
mod history;
mod leases;
mod once;
mod revoked;
mod usable;
mod votes;

use twinkeep_core::record::{KeyRecord, Record};

use crate::load::{Event, Load, key};
use crate::world::World;

pub(crate) use durable::{check_on_every_node, created_index};

/// All invariants, with their state.
#[derive(Default)]
pub(crate) struct Invariants {
    applied: applied::Applied,
    usable: usable::Usable,
    votes: votes::Votes,
}

/// The description of a violated invariant.
pub(crate) type Violation = String;

impl Invariants {
    /// Checks the world after a step, and the responses that callers got in it.
    pub(crate) fn check(
        &mut self,
        world: &World,
        load: &Load,
        events: &[Event],
    ) -> Result<(), Violation> {
        self.votes.check(world)?;
        self.applied.check(world)?;
        self.usable.check(world, &self.applied, load)?;
        for event in events {
            match event {
                Event::Acknowledged(number) => {
                    durable::check(world, &self.applied, load, *number)?;
                    leases::check(world, *number)?;
                }
                Event::Used(number, called) => revoked::check(load, *number, *called)?,
                Event::Disabled(number, from) => revoked::check_at_once(world, *number, *from)?,
            }
        }
        Ok(())
    }

    /// Checks a cluster that has had time to recover.
    pub(crate) fn check_at_end(&self, world: &World, load: &Load) -> Result<(), Violation> {
        agreement::check(world)?;
        durable::check_at_end(world, load)?;
        forged::check_at_end(world)?;
        once::check_at_end(world)?;
        history::check(load)
    }
}

/// Returns a node that has a key.
fn node_with(world: &World, number: u8) -> Option<u64> {
    world.running.iter().find_map(|(node, running)| {
        let record = KeyRecord::load(&running.state.latest(), &key(number));
        record.expect("the state can be read").map(|_| *node)
    })
}
