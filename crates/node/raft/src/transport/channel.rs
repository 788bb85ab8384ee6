//! What the transport needs from the network: authenticated channels to peers.

use futures::future::BoxFuture;
use tonic::Extensions;
use tonic::body::Body;
use tower::BoxError;
use tower::util::BoxCloneService;
use twinkeep_core::id::NodeId;

/// An address that cannot be dialled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid peer address")]
pub struct InvalidAddress(pub String);

/// A channel to a peer, as the generated client calls it.
pub type Channel = BoxCloneService<http::Request<Body>, http::Response<Body>, CallError>;

/// A call did not reach its peer, or the response did not come back.
#[derive(Debug, thiserror::Error)]
#[error("the connection to the peer failed")]
pub struct CallError(#[source] pub BoxError);

/// Creates and authenticates connections between nodes.
///
/// An implementation must authenticate both ends: a channel connects only to `node`, and `peer`
/// returns the owner of the connection's certificate. While a call is in flight, it must detect a
/// dead connection within [`crate::Timing::dead_connection`].
pub trait Transport: Send + Sync + 'static {
    /// Returns a channel to a node. It connects on first use and reconnects after a failure.
    ///
    /// # Errors
    /// [`InvalidAddress`] when the address is malformed.
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, InvalidAddress>;

    /// Returns whether the node runs at the address, and refuses this node's certificate.
    fn is_refused(&self, _node: NodeId, _address: &str) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns the node at the other end of an incoming connection; `None` if it is not
    /// authenticated.
    fn peer(&self, connection: &Extensions) -> Option<NodeId>;
}

/// What a channel is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Heartbeats, votes and transfers: small messages whose delay can cause an election.
    Votes = 0,
    /// Log entries and proposals.
    Entries = 1,
    /// Snapshots.
    Snapshots = 2,
    /// Padded calls that test the link.
    Probes = 3,
}

impl Purpose {
    /// The channels that are opened before they are needed. A snapshot can wait for its connection.
    pub(super) const KEPT_WARM: [Self; 2] = [Self::Votes, Self::Entries];
}
