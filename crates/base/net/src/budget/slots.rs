//! Shares the connections of a full port among instances.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::account::Account;
use super::ledger::Limit;

/// The connections of a port that have an owner, oldest first.
#[derive(Debug, Default)]
pub(super) struct Owned(Mutex<Vec<Weak<Account>>>);

impl Owned {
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
    pub fn displace_larger_instance(&self) -> bool {
        let (Some(ledger), Some(owner)) = (&self.port.ledger, self.owner.get()) else {
            return false;
        };
        let Some(slot) = self.info.as_ref().and_then(|info| info.spare()) else { return false };
        let all: Vec<_> = self.port.owned.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut instances = BTreeMap::new();
        for account in all.iter().filter(|account| account.has_regular_slot()) {
            let Some(owner) = account.owner.get() else { continue };
            let (count, newest) = instances.entry(owner.instance_key()).or_insert((0, account));
            (*count, *newest) = (*count + 1, account);
        }
        let own = instances.get(&owner.instance_key()).map_or(0, |(count, _)| *count);
        let largest = instances.into_values().max_by_key(|(count, _)| *count);
        let Some((_, newest)) = largest.filter(|(count, _)| *count >= own + 2) else {
            return false;
        };
        slot.queue_for_regular();
        ledger.close(newest, Limit::Connections);
        true
    }

    fn has_regular_slot(&self) -> bool {
        let has_slot =
            |info: &crate::ConnectInfo| info.spare().is_none_or(|slot| slot.is_regular());
        !self.is_closed() && self.info.as_ref().is_some_and(has_slot)
    }
}
