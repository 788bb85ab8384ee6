//! The address plan of a testbed. It must match deploy/testbed/docker-compose.yml.
//!
//! | network | range in slot 0 | hosts |
//! |---|---|---|
//! | clients | 10.66.0.0/24 | the clients .11 |
//! | zone a | 10.66.1.0/24 | a1 .11, a2 .12 |
//! | zone b | 10.66.2.0/24 | b1 .11, b2 .12 |
//! | the witness | 10.66.3.0/24 | w .11 |
//!
//! The router is .254 in each. Each further slot uses the next four ranges, so that several
//! testbeds can run at once.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// A failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Zone {
    /// The first data zone.
    A,
    /// The second data zone.
    B,
    /// The witness's zone.
    W,
}

/// A machine, whichever node id runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Node {
    /// The first data node of zone a.
    A1,
    /// The second data node of zone a.
    A2,
    /// The first data node of zone b.
    B1,
    /// The second data node of zone b.
    B2,
    /// The witness.
    W,
}

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    Zone(Zone),
    Node(Node),
    Clients,
}

/// The addresses of one testbed.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    slot: u8,
}

impl Zone {
    pub(crate) const ALL: [Self; 3] = [Self::A, Self::B, Self::W];
    /// The zones with data nodes.
    pub const DATA: [Self; 2] = [Self::A, Self::B];

    /// Returns its machines.
    pub fn nodes(self) -> impl Iterator<Item = Node> {
        Node::ALL.into_iter().filter(move |node| node.zone() == self)
    }

    /// Returns the other two.
    pub(crate) fn others(self) -> Vec<Place> {
        Self::ALL.into_iter().filter(|zone| *zone != self).map(Place::Zone).collect()
    }

    /// Returns the other two and the clients.
    pub(crate) fn world(self) -> Vec<Place> {
        [self.others(), vec![Place::Clients]].concat()
    }
}

impl Node {
    /// All, in the order in which they join.
    pub const ALL: [Self; 5] = [Self::A1, Self::A2, Self::B1, Self::B2, Self::W];
    /// All but the witness.
    pub const DATA: [Self; 4] = [Self::A1, Self::A2, Self::B1, Self::B2];

    /// Returns the node's zone.
    #[must_use]
    pub fn zone(self) -> Zone {
        match self {
            Self::A1 | Self::A2 => Zone::A,
            Self::B1 | Self::B2 => Zone::B,
            Self::W => Zone::W,
        }
    }

    /// Returns the other node of its zone. The witness has none.
    pub(crate) fn neighbour(self) -> Option<Self> {
        self.zone().nodes().find(|node| *node != self)
    }

    /// Returns the other four nodes.
    pub(crate) fn peers(self) -> Vec<Place> {
        Self::ALL.into_iter().filter(|node| *node != self).map(Place::Node).collect()
    }
}

impl Place {
    /// Returns the zone, or `None` for the clients.
    fn zone(self) -> Option<Zone> {
        match self {
            Self::Zone(zone) => Some(zone),
            Self::Node(node) => Some(node.zone()),
            Self::Clients => None,
        }
    }
}

impl Plan {
    /// How many testbeds fit into 10.66.0.0/16.
    pub(crate) const SLOTS: u8 = 64;

    /// Returns the plan of a slot. Slot numbers wrap around.
    #[must_use]
    pub fn new(slot: u8) -> Self {
        Self { slot: slot % Self::SLOTS }
    }

    /// Reads which testbed this container belongs to.
    pub(crate) fn of_container() -> anyhow::Result<Self> {
        let slot = std::env::var("SLOT").context("SLOT: this runs in a testbed's containers")?;
        let slot = slot.parse().context("SLOT")?;
        ensure!(slot < Self::SLOTS, "SLOT is {slot}, and there are {}", Self::SLOTS);
        Ok(Self { slot })
    }

    /// Returns the variables of the compose file.
    pub(crate) fn variables(self) -> [(&'static str, String); 5] {
        let prefix = |zone| format!("10.66.{}", self.host(zone, 0).octets()[2]);
        [
            ("SLOT", self.slot.to_string()),
            ("NET_CLIENTS", prefix(None)),
            ("NET_A", prefix(Some(Zone::A))),
            ("NET_B", prefix(Some(Zone::B))),
            ("NET_W", prefix(Some(Zone::W))),
        ]
    }

    /// Returns a node's configuration, given the paths of its data directory and its join pass.
    #[must_use]
    pub fn configuration(self, node: Node, data: &Path, pass: &Path) -> String {
        let (zone, role) = (node.zone(), if node == Node::W { "witness" } else { "data" });
        let (client, peer) = (self.client_address(node), self.peer_address(node));
        let (data, pass, cidr) = (data.display(), pass.display(), self.range(Place::Zone(zone)));
        format!(
            r#"[node]
data-dir = "{data}"
role = "{role}"
zone = "{zone}"
vpc = "vpc-testbed"
vswitch = "vsw-{zone}"
cidr = "{cidr}"
client-address = "{client}"
peer-address = "{peer}"

[join]
pass-file = "{pass}"

[api]
threads = 1

[audit]
reserve-mib = 4

[hsm]
endpoints-dir = "/testbed/hsm"
"#
        )
    }

    /// Returns the range that holds all its addresses.
    pub(crate) fn whole(self) -> Ipv4Net {
        Ipv4Net::new_assert(self.host(None, 0), 22)
    }

    pub(crate) fn range(self, place: Place) -> Ipv4Net {
        match place {
            Place::Node(node) => self.address(node).into(),
            _ => Ipv4Net::new_assert(self.host(place.zone(), 0), 24),
        }
    }

    /// Returns the router's address in a zone, or in the clients' network.
    pub(crate) fn router(self, zone: Option<Zone>) -> Ipv4Addr {
        self.host(zone, 254)
    }

    /// Returns where callers reach a node.
    #[must_use]
    pub fn client_address(self, node: Node) -> SocketAddr {
        (self.address(node), 7100).into()
    }

    pub(crate) fn https_address(self, node: Node) -> SocketAddr {
        (self.address(node), 7103).into()
    }

    pub(crate) fn peer_address(self, node: Node) -> SocketAddr {
        (self.address(node), 7101).into()
    }

    /// Returns the address of the callers' machine.
    #[must_use]
    pub fn clients(self) -> Ipv4Addr {
        self.host(None, 11)
    }

    /// Returns the address of PostgreSQL, which runs on the callers' machine.
    pub(crate) fn database(self) -> SocketAddr {
        (self.clients(), 5432).into()
    }

    /// Returns the address of a node's machine.
    #[must_use]
    pub fn address(self, node: Node) -> Ipv4Addr {
        self.host(Some(node.zone()), if matches!(node, Node::A2 | Node::B2) { 12 } else { 11 })
    }

    fn host(self, zone: Option<Zone>, host: u8) -> Ipv4Addr {
        let network = zone.map_or(0, |zone| zone as u8 + 1);
        Ipv4Addr::new(10, 66, 4 * self.slot + network, host)
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(["a", "b", "w"][*self as usize])
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(["a1", "a2", "b1", "b2", "w"][*self as usize])
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone(zone) => zone.fmt(f),
            Self::Node(node) => node.fmt(f),
            Self::Clients => f.pad("clients"),
        }
    }
}

impl FromStr for Place {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let zones = Zone::ALL.map(Self::Zone).into_iter();
        let mut all = zones.chain(Node::ALL.map(Self::Node)).chain([Self::Clients]);
        let found = all.find(|place| place.to_string() == text);
        found.ok_or("the targets are a, b, w, a1, a2, b1, b2 and clients")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn testbeds_share_no_address_and_each_node_is_in_its_zone() {
        for slot in 0..Plan::SLOTS {
            let (plan, next) = (Plan::new(slot), Plan::new(slot + 1));
            for node in Node::ALL {
                let own = plan.range(Place::Node(node));
                assert!(plan.range(Place::Zone(node.zone())).contains(&own));
                assert!(plan.whole().contains(&own) && !next.whole().contains(&own));
            }
        }
    }
}
