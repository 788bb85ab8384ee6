//! A dedicated connection to a peer, for `JoinService` and similar calls. The caller can read the
//! connection's exported TLS keying material.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};
use twinkeep_core::id::NodeId;
use twinkeep_keyring::join::Exporter;
use twinkeep_net::Connector;
use twinkeep_peer_proto::v1::join_service_client::JoinServiceClient;
use twinkeep_pki::tls::PeerTls;

/// A connection to a member's peer port.
pub(crate) struct PeerConnection {
    /// The `JoinService` client.
    pub(crate) client: JoinServiceClient<Channel>,
    /// The connection, for the other services of the peer port.
    pub(crate) channel: Channel,
    exporter: Arc<Mutex<Option<Exporter>>>,
}

impl PeerConnection {
    /// Connects to a member; `limit` bounds the connection and each call.
    pub(crate) async fn connect(
        tls: &PeerTls,
        node: NodeId,
        address: impl Display,
        limit: Duration,
    ) -> anyhow::Result<Self> {
        let exporter = Arc::new(Mutex::new(None));
        let seen = Arc::clone(&exporter);
        let connector = Connector::new(tls.client(Some(node))?, limit).on_connect(move |end| {
            // If the connection closes, the channel reconnects on the next call and at no other
            // time.
            *seen.lock() = Some(*end.exporter());
        });
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(limit);
        let channel = endpoint.connect_with_connector(connector).await?;
        Ok(Self { client: JoinServiceClient::new(channel.clone()), channel, exporter })
    }

    /// Returns the exported keying material of the connection that carried the last call.
    pub(crate) fn exporter(&self) -> anyhow::Result<Exporter> {
        (*self.exporter.lock()).context("the connection has exported no keying material")
    }
}
