//! Moving a node to other addresses in its vSwitch.
//!
//! Records hold IP addresses, so that every node applies the placement rules without DNS. A host
//! name only tells peers where to look for a node that does not respond.

use std::net::SocketAddr;

use crate::id::{NodeId, Revision};
pub use crate::name::host::{HostName, HostPort, InvalidAddress};
use crate::record::NodeRecord;

/// The part of a node's record that the node itself may change.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Addresses {
    /// Where callers connect.
    #[cbor(n(0), with = "crate::cbor::text")]
    pub client: SocketAddr,
    /// Where other nodes connect.
    #[cbor(n(1), with = "crate::cbor::text")]
    pub peer: SocketAddr,
    /// The name that `peer` was resolved from.
    #[n(2)]
    pub peer_host: Option<HostName>,
}

impl Addresses {
    /// Returns a node's recorded addresses.
    #[must_use]
    pub fn of(node: &NodeRecord) -> Self {
        Self {
            client: node.placement.client_address,
            peer: node.placement.peer_address,
            peer_host: node.peer_host.clone(),
        }
    }
}

/// New addresses for one node.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Move {
    /// The node.
    #[n(0)]
    pub node: NodeId,
    /// Its new addresses.
    #[n(1)]
    pub to: Addresses,
    /// The revision of its record that the proposer saw.
    #[n(2)]
    pub expected: Revision,
}
