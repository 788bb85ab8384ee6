//! Shares the connections of a full port among instances.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::account::Account;
use super::ledger::Limit;

/// The connections of a port, oldest first.
#[derive(Debug, Default)]
pub(super) struct Connections(Mutex<Vec<Weak<Account>>>);

impl Connections {
    pub(super) fn add(&self, account: &Arc<Account>) {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|account| account.strong_count() > 0);
            let room = all.len();
            all.reserve(room);
        }
        all.push(Arc::downgrade(account));
    }
}

impl Account {
    /// Gives this spare connection the slot of the newest connection of the instance that has the
    /// most, if that has at least two more than this connection's. Returns whether it did.
    ///
    /// Connections without an owner count as one instance. It loses its oldest, because a new one
    /// may be about to present its credential.
    pub fn displace_larger_instance(&self) -> bool {
        let (Some(ledger), Some(owner)) = (&self.port.ledger, self.owner.get()) else {
            return false;
        };
        let Some(slot) = self.info.as_ref().and_then(|info| info.spare()) else { return false };
        let all: Vec<_> = self.port.connections.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut instances = BTreeMap::new();
        for account in all.iter().filter(|account| account.has_regular_slot()) {
            let instance = account.owner.get().map(|owner| owner.instance_key());
            let (count, displaced) = instances.entry(instance).or_insert((0, account));
            *count += 1;
            if instance.is_some() {
                *displaced = account;
            }
        }
        let own = instances.get(&Some(owner.instance_key())).map_or(0, |(count, _)| *count);
        let largest = instances.into_values().max_by_key(|(count, _)| *count);
        let Some((_, displaced)) = largest.filter(|(count, _)| *count >= own + 2) else {
            return false;
        };
        slot.queue_for_regular();
        ledger.close(displaced, Limit::Connections);
        true
    }

    fn has_regular_slot(&self) -> bool {
        let has_slot =
            |info: &crate::ConnectInfo| info.spare().is_none_or(|slot| slot.is_regular());
        !self.is_closed() && self.info.as_ref().is_some_and(has_slot)
    }
}
