//! The peer transport: three channels per peer, deadlines, authentication and validation.
//!
//! Heartbeats and votes, entries, and snapshots each have their own channel, so that a large
//! message never delays a heartbeat. The first two are opened early and kept warm by one `Hello` a
//! second. While a call is in flight, HTTP/2 keep-alive closes a dead connection.
//! Idle connections are not pinged, since that would load every idle node. A further channel tests
//! the link for operators (`probe`).
//!
//! Incoming traffic is checked twice: the connection by TLS ([`Transport`]), and each message by
//! `admission`. Nothing in a message is trusted merely because of its sender. Raft messages carry
//! the starts that their sender knows, and `boot_checks` refuses those that lack one
//! ([`crate::boot`]).

mod admission;
mod append;
mod backpressure;
mod boot_checks;
mod cancellation;
mod channel;
mod client;
mod coalesce;
mod hello;
mod links;
mod membership_checks;
mod peer;
mod probe;
mod round_trips;
mod server;
mod snapshot_in;
mod snapshot_out;
mod tls;
mod wire;

use bytes::Bytes;
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_peer_proto::v1 as pb;

pub(crate) use channel::Purpose;
pub use channel::{CallError, Channel, InvalidAddress, Transport};
pub(crate) use client::Network;
pub use hello::PeerInfo;
pub(crate) use links::PeerLinks;
pub(crate) use peer::Peer;
pub(crate) use server::PeerServer;
pub(crate) use snapshot_in::fetch as fetch_snapshot;
pub use tls::TlsTransport;
pub(crate) use wire::{
    acknowledged_in, disk_state_in, membership_in, membership_out, pins_in, reached_in,
    reached_out, start_out, starts_out,
};

/// This node's identity, sent in every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The incarnation that this node's certificate names.
    pub incarnation: Incarnation,
    /// The node.
    pub node: NodeId,
}

impl NodeIdentity {
    fn header(&self, to: u64) -> pb::Header {
        pb::Header {
            cluster_id: self.cluster.as_bytes().to_vec().into(),
            incarnation: self.incarnation.get(),
            from: self.node.get(),
            to,
            starts: Bytes::new(),
        }
    }
}
