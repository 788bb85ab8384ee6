//! The role, membership state and network location of a node.

use std::net::SocketAddr;

use ipnet::IpNet;

use crate::closed_set::closed_set;
use crate::name::{VpcName, VswitchName, ZoneName};

closed_set! {
    /// What a node does in the cluster.
    NodeRole, "node role", {
        /// Holds the root key when unsealed, serves callers and signs commands.
        Data = 1, "data";
        /// Votes and keeps the log; never unseals, never serves.
        Witness = 2, "witness";
    }
}

closed_set! {
    /// How a node counts.
    Standing, "standing", {
        /// Follows the log and, if it is a data node, serves; counts in no quorum.
        Learner = 1, "learner";
        /// Counts in every quorum.
        Voter = 2, "voter";
        /// Was removed; its id is never reused.
        Removed = 3, "removed";
    }
}

/// A node's location and addresses.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Placement {
    /// The zone, which is lost as a whole.
    #[n(0)]
    pub zone: ZoneName,
    /// The VPC that all nodes of a cluster share.
    #[n(1)]
    pub vpc: VpcName,
    /// The vSwitch, an address range of the zone.
    #[n(2)]
    pub vswitch: VswitchName,
    /// The vSwitch's address range.
    #[cbor(n(3), with = "crate::cbor::text")]
    pub cidr: IpNet,
    /// Where callers reach the node.
    #[cbor(n(4), with = "crate::cbor::text")]
    pub client_address: SocketAddr,
    /// Where other nodes reach the node.
    #[cbor(n(5), with = "crate::cbor::text")]
    pub peer_address: SocketAddr,
}
