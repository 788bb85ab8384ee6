//! The current addresses of nodes, which can be newer than their records.
//!
//! Recording a move needs a quorum, and the quorum may need the node that moved. So every `Hello`
//! announces the sender's addresses, and peers dial those at once. An address grants nothing: each
//! connection verifies the node's key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use twinkeep_core::address::{Addresses, HostName};
use twinkeep_peer_proto::v1 as pb;

/// The addresses that nodes have announced or were found at. Kept in memory only.
#[derive(Debug, Default)]
pub struct AddressBook {
    own: Mutex<Option<Addresses>>,
    peers: Mutex<BTreeMap<u64, Entry>>,
}

#[derive(Debug)]
enum Entry {
    /// The node responded here after its host name was resolved.
    Found(SocketAddr),
    Announced {
        addresses: Addresses,
        first: Instant,
        last: Instant,
    },
}

impl Entry {
    fn is_current(&self) -> bool {
        matches!(self, Self::Announced { last, .. } if last.elapsed() < AddressBook::CURRENT)
    }
}

impl AddressBook {
    /// How long an announcement is current. Until then no other replaces it, so a copy of a running
    /// node cannot take its traffic.
    pub const CURRENT: Duration = Duration::from_secs(3);

    /// Sets what this node announces.
    pub fn set_own(&self, addresses: Addresses) {
        *self.own.lock() = Some(addresses);
    }

    /// Records that a node has authenticated with its key at an address.
    pub fn found(&self, node: u64, address: SocketAddr) {
        let mut peers = self.peers.lock();
        if !peers.get(&node).is_some_and(Entry::is_current) {
            peers.insert(node, Entry::Found(address));
        }
    }

    /// Returns a node's current announcement, and for how long it has been the same.
    #[must_use]
    pub fn announced(&self, node: u64) -> Option<(Addresses, Duration)> {
        match self.peers.lock().get(&node).filter(|entry| entry.is_current())? {
            Entry::Announced { addresses, first, .. } => Some((addresses.clone(), first.elapsed())),
            Entry::Found(_) => None,
        }
    }

    pub(crate) fn peer_address(&self, node: u64) -> Option<SocketAddr> {
        self.peers.lock().get(&node).map(|entry| match entry {
            Entry::Found(address) => *address,
            Entry::Announced { addresses, .. } => addresses.peer,
        })
    }

    /// Returns this node's announcement.
    pub(crate) fn announcement(&self) -> Option<pb::Addresses> {
        self.own.lock().as_ref().map(|own| pb::Addresses {
            client_address: own.client.to_string(),
            peer_address: own.peer.to_string(),
            peer_host: own.peer_host.as_ref().map(HostName::to_string).unwrap_or_default(),
        })
    }

    /// Stores the announcement of an authenticated node.
    ///
    /// # Errors
    /// A message that names the malformed field.
    pub(crate) fn receive(&self, node: u64, message: &pb::Addresses) -> Result<(), &'static str> {
        let new = Addresses {
            client: message.client_address.parse().map_err(|_| "client_address is not IP:PORT")?,
            peer: message.peer_address.parse().map_err(|_| "peer_address is not IP:PORT")?,
            peer_host: HostName::optional(&message.peer_host)
                .map_err(|_| "peer_host is not a DNS name")?,
        };
        let (mut peers, now) = (self.peers.lock(), Instant::now());
        match peers.get_mut(&node) {
            Some(Entry::Announced { addresses, last, .. }) if *addresses == new => *last = now,
            Some(entry) if entry.is_current() => {}
            _ => {
                peers.insert(node, Entry::Announced { addresses: new, first: now, last: now });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::record::Record as _;
    use twinkeep_testkit::memory::Memory;
    use twinkeep_testkit::records::node_record;

    use super::*;
    use crate::Roster;

    fn at(address: &str) -> pb::Addresses {
        pb::Addresses {
            client_address: address.into(),
            peer_address: address.into(),
            peer_host: String::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn running_node_is_not_displaced_by_another_announcement() {
        let (book, old, new) = (AddressBook::default(), "127.0.1.1:1", "127.0.1.2:1");
        for _ in 0..3 {
            book.receive(1, &at(old)).unwrap();
            tokio::time::advance(AddressBook::CURRENT / 2).await;
            book.receive(1, &at(new)).unwrap();
            book.found(1, new.parse().unwrap());
            assert_eq!(book.peer_address(1), old.parse().ok());
        }
        tokio::time::advance(AddressBook::CURRENT).await;
        assert_eq!(book.announced(1), None);
        book.receive(1, &at("kms:1")).unwrap_err();
        book.receive(1, &at(new)).unwrap();
        assert_eq!(book.peer_address(1), new.parse().ok());
    }

    #[test]
    fn address_outside_the_vswitch_is_not_dialed() {
        let (mut record, mut state) = (node_record(1), Memory::default());
        record.placement.cidr = "127.0.1.0/24".parse().unwrap();
        record.store(&mut state);
        let recorded = record.placement.peer_address.to_string();
        for (announced, dialed) in [("127.0.1.99:1", "127.0.1.99:1"), ("127.0.2.99:1", &recorded)] {
            let roster = Roster::new(record.id, Vec::new());
            roster.refresh(&state).unwrap();
            roster.addresses().receive(1, &at(announced)).unwrap();
            assert_eq!(roster.peer_address(&record).to_string(), dialed);
            assert_eq!(roster.seen_at(1).is_some(), announced == dialed);
        }
    }
}
