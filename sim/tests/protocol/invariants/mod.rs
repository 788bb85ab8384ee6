//! What has to hold, whatever goes wrong. One rule in each file, with where it comes from.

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

pub(crate) use durable::look_on_every_node;

/// All rules, with what they remember.
#[derive(Default)]
pub(crate) struct Invariants {
    applied: applied::Applied,
    usable: usable::Usable,
    votes: votes::Votes,
}

/// A rule that was broken, in words.
pub(crate) type Broken = String;

impl Invariants {
    /// Looks at the world after a step, and at what callers were told in it.
    pub(crate) fn look(
        &mut self,
        world: &World,
        load: &Load,
        events: &[Event],
    ) -> Result<(), Broken> {
        self.votes.look(world)?;
        self.applied.look(world)?;
        self.usable.look(world, load)?;
        for event in events {
            match event {
                Event::Acknowledged(number) => {
                    durable::look(world, load, *number)?;
                    leases::look(world, *number)?;
                }
                Event::Used(number, called) => revoked::look(load, *number, *called)?,
                Event::Disabled(number, from) => revoked::look_at_once(world, *number, *from)?,
            }
        }
        Ok(())
    }

    /// Looks at a cluster that had time to recover.
    pub(crate) fn look_at_end(&self, world: &World, load: &Load) -> Result<(), Broken> {
        agreement::look(world)?;
        durable::look_at_end(world, load)?;
        forged::look_at_end(world)?;
        once::look_at_end(world)?;
        history::look(load)
    }
}

/// Returns a node that has a key.
fn node_with(world: &World, number: u8) -> Option<u64> {
    world.running.iter().find_map(|(node, running)| {
        let record = KeyRecord::load(&running.state.latest(), &key(number));
        record.expect("the state can be read").map(|_| *node)
    })
}
