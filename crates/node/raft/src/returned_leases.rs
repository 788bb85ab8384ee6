//! The leader's record of nodes that have returned their freshness lease (ADR 121).
//!
//! A node is listed only while it certainly has no lease:
//!
//! - A return must repeat a *ticket*: the term, and the number of the node's lease requests in it.
//!   A delayed or replayed return therefore fails once the node has restarted and asked again.
//! - A lease request removes the node before its read index is determined.
//! - The list is valid for one term, because another leader may have granted a lease since. A
//!   leader that transfers leadership hands the list over to the next term, and then grants the
//!   listed nodes no lease. A candidate that wins that very term has seen no other leader of it, so
//!   no such leader has committed the entry that a lease would need.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use twinkeep_peer_proto::v1::LeaseTicket;

/// The nodes that have returned their lease, in the newest term that this node leads or may lead.
pub(crate) struct ReturnedLeases(watch::Sender<ReturnList>);

/// The state of [`ReturnedLeases`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReturnList {
    term: u64,
    returned: BTreeSet<u64>,
    /// How many leases each node has requested.
    requests: BTreeMap<u64, u64>,
    is_handed_over: bool,
}

/// The result of an attempt to return a lease.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Receipt {
    /// The node is listed.
    Returned,
    /// The node must repeat the request with this ticket.
    Ticket(LeaseTicket),
}

impl ReturnList {
    /// Records a lease request to the leader of `term`, and returns whether it may be granted.
    pub fn note_request(&mut self, term: u64, node: u64) -> bool {
        if !self.enter(term) || (self.is_handed_over && self.returned.contains(&node)) {
            return false;
        }
        self.returned.remove(&node);
        *self.requests.entry(node).or_default() += 1;
        true
    }

    /// Lists a node if its ticket is current. Returns `None` if it must ask the next leader.
    pub fn accept(&mut self, term: u64, node: u64, ticket: Option<LeaseTicket>) -> Option<Receipt> {
        if !self.enter(term) || self.is_handed_over {
            return None;
        }
        let requests = self.requests.get(&node).copied().unwrap_or(0);
        let current = LeaseTicket { term, requests };
        if ticket != Some(current) {
            return Some(Receipt::Ticket(current));
        }
        self.returned.insert(node);
        Some(Receipt::Returned)
    }

    /// Freezes the list of `term`, and returns it for the next leader.
    pub fn hand_over(&mut self, term: u64) -> Vec<u64> {
        if !self.enter(term) {
            return Vec::new();
        }
        self.is_handed_over = true;
        self.returned.iter().copied().collect()
    }

    /// Takes over the list that the leader of `term` handed over, unless the next term has begun
    /// here.
    pub fn inherit(&mut self, term: u64, returned: BTreeSet<u64>) {
        if self.term <= term && !returned.is_empty() {
            *self = Self { term: term.saturating_add(1), returned, ..Self::default() };
        }
    }

    /// Returns whether a node is listed in `term`.
    pub fn has(&self, term: u64, node: u64) -> bool {
        self.term == term && self.returned.contains(&node)
    }

    /// Starts an empty list if `term` is new. Returns `false` if a later term has begun.
    fn enter(&mut self, term: u64) -> bool {
        if self.term < term {
            *self = Self { term, ..Self::default() };
        }
        self.term == term
    }
}

impl ReturnedLeases {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(ReturnList::default()))
    }

    pub(crate) fn note_request(&self, term: u64, node: u64) -> bool {
        self.change(|list| list.note_request(term, node))
    }

    pub(crate) fn accept(
        &self,
        term: u64,
        node: u64,
        ticket: Option<LeaseTicket>,
    ) -> Option<Receipt> {
        self.change(|list| list.accept(term, node, ticket))
    }

    pub(crate) fn hand_over(&self, term: u64) -> Vec<u64> {
        self.change(|list| list.hand_over(term))
    }

    pub(crate) fn inherit(&self, term: u64, returned: BTreeSet<u64>) {
        self.change(|list| list.inherit(term, returned));
    }

    pub(crate) fn has(&self, term: u64, node: u64) -> bool {
        self.0.borrow().has(term, node)
    }

    /// Waits until a node is listed in `term`.
    pub(crate) async fn until_returned(&self, term: u64, node: u64) {
        let mut current = self.0.subscribe();
        // `self` keeps the channel open.
        let _ = current.wait_for(|current| current.has(term, node)).await;
    }

    /// Changes the list and wakes the waiters.
    fn change<T: Default>(&self, change: impl FnOnce(&mut ReturnList) -> T) -> T {
        let mut result = T::default();
        self.0.send_modify(|list| result = change(list));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 7;
    const NODE: u64 = 3;

    /// Returns the node's lease, and the ticket that it used.
    fn give_back(leases: &ReturnedLeases) -> LeaseTicket {
        let Some(Receipt::Ticket(ticket)) = leases.accept(TERM, NODE, None) else { panic!() };
        assert!(!leases.has(TERM, NODE));
        assert_eq!(leases.accept(TERM, NODE, Some(ticket)), Some(Receipt::Returned));
        assert!(leases.has(TERM, NODE));
        ticket
    }

    #[test]
    fn replayed_return_does_not_end_a_later_lease() {
        let leases = ReturnedLeases::new();
        let ticket = give_back(&leases);
        assert!(leases.note_request(TERM, NODE));
        for term in [TERM, TERM + 1] {
            assert_ne!(leases.accept(term, NODE, Some(ticket)), Some(Receipt::Returned));
            assert!(!leases.has(term, NODE));
        }
    }

    #[test]
    fn leader_that_handed_over_neither_grants_nor_takes_back_a_lease() {
        let leases = ReturnedLeases::new();
        give_back(&leases);
        assert_eq!(leases.hand_over(TERM), [NODE]);
        assert!(!leases.note_request(TERM, NODE));
        assert_eq!(leases.accept(TERM, NODE + 1, None), None);
        assert!(leases.note_request(TERM + 1, NODE), "it was elected again");
    }

    #[test]
    fn inherited_list_holds_for_the_next_term_only() {
        let leases = ReturnedLeases::new();
        leases.inherit(TERM, [NODE].into());
        assert!(leases.has(TERM + 1, NODE) && !leases.has(TERM + 2, NODE));
        assert!(leases.note_request(TERM + 1, NODE));
        // A second copy of the transfer arrives late.
        leases.inherit(TERM, [NODE].into());
        assert!(!leases.has(TERM + 1, NODE));
    }
}
