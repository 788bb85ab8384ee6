//! [`Transport`] over mutual TLS.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::AsyncReadExt as _;
use tonic::Extensions;
use tonic::transport::Endpoint;
use tower::ServiceExt;
use tower::util::BoxCloneService;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_net::{ConnectInfo, Connector};
use twinkeep_pki::Identity;
use twinkeep_pki::tls::PeerTls;

use super::{CallError, Channel, InvalidAddress, Transport};
use crate::config::Config;
use crate::metrics;
use crate::timing::Timing;

/// Bytes that a peer may send ahead on one stream: a full message.
const WINDOW_BYTES: u32 = 8 << 20;
/// Largest response headers from a peer. An `ABORTED` status carries all starts that the peer
/// knows, at about 44 bytes each.
const HEADERS_BYTES: u32 = 256 << 10;
/// With its headers, a segment fits the 1,280 bytes that every IPv6 link carries. Tunnels that
/// silently drop larger packets then do no harm.
const SEGMENT_BYTES_MAX: u16 = 1_200;

/// Mutual TLS between nodes: both certificates name nodes of this cluster that are trusted now.
pub struct TlsTransport {
    tls: PeerTls,
    cluster: ClusterId,
    incarnation: Incarnation,
    clock: Arc<dyn Clock>,
    timing: Timing,
}

impl TlsTransport {
    /// Takes both ends' TLS configurations.
    #[must_use]
    pub fn new(
        tls: PeerTls,
        cluster: ClusterId,
        incarnation: Incarnation,
        clock: Arc<dyn Clock>,
        config: &Config,
    ) -> Arc<Self> {
        Arc::new(Self { tls, cluster, incarnation, clock, timing: config.timing })
    }
}

impl Transport for TlsTransport {
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, InvalidAddress> {
        let invalid = || InvalidAddress(address.to_owned());
        let tls = self.tls.client(Some(node)).map_err(|_| invalid())?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| invalid())?
            .http2_keep_alive_interval(self.timing.ping_interval())
            .keep_alive_timeout(self.timing.connect)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .http2_max_header_list_size(HEADERS_BYTES);
        let sent = metrics::sent_bytes(node);
        let count = move |bytes| sent.increment(bytes as u64);
        let connector = Connector::new(tls, self.timing.connect)
            .segment_bytes_max(SEGMENT_BYTES_MAX)
            .on_sent(count);
        let channel = endpoint.connect_with_connector_lazy(connector);
        Ok(BoxCloneService::new(channel.map_err(|error| CallError(error.into()))))
    }

    fn is_refused(&self, node: NodeId, address: &str) -> BoxFuture<'static, bool> {
        let connector =
            self.tls.client(Some(node)).map(|tls| Connector::new(tls, self.timing.connect));
        let target = connector.ok().zip(format!("http://{address}").parse().ok());
        Box::pin(async move {
            let Some((connector, uri)) = target else { return false };
            // Another process may have the address now, and fails here.
            let Ok(connection) = connector.oneshot(uri).await else { return false };
            // In TLS 1.3, a client learns of the refusal of its certificate at its first read.
            let read = connection.into_inner().read_u8().await;
            read.is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
        })
    }

    // The TLS handshake checked trust, and the caller checks whether the node was removed since.
    // Only the certificate's expiry remains to be checked here.
    fn peer(&self, connection: &Extensions) -> Option<NodeId> {
        let facts = connection.get::<ConnectInfo>()?.peer()?;
        let is_valid = facts.valid_at(self.clock.unix_ms() / 1_000);
        match facts.identity {
            Identity::Node { cluster, node, incarnation } if is_valid => {
                (cluster == self.cluster && incarnation == self.incarnation).then_some(node)
            }
            _ => None,
        }
    }
}
