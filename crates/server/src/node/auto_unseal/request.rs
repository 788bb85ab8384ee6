//! Requests the current or the staged root key from the other data nodes.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use parking_lot::Mutex;
use tokio::time::timeout;
use twinkeep_core::id::NodeId;
use twinkeep_core::record::NodeRecord;
use twinkeep_envelope::OpenKey;
use twinkeep_keyring::auto_unseal::{Holder, Ticket};
use twinkeep_keyring::join::{DataNode, Exporter, Joiner};
use twinkeep_peer_proto::v1::ReleaseRootKeyRequest;
use twinkeep_peer_proto::v1::unseal_service_client::UnsealServiceClient;
use twinkeep_raft::NodeIdentity;

use crate::node::assembly::Assembly;
use crate::node::peer_connection::PeerConnection;

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Longer than the peer's own limits for its callback and its quorum read.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// The public key of this process's latest request, which the peer calls back to confirm.
pub(crate) type PendingRequest = Mutex<Option<Vec<u8>>>;

/// The root key that a node asks for.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// The current one, for a sealed node with this ticket.
    Current(&'a Ticket),
    /// The staged one, for an unsealed node.
    Staged,
}

impl Wanted<'_> {
    fn is_still_needed(self, assembly: &Assembly) -> bool {
        match self {
            Self::Current(_) => assembly.unsealer.awaits_auto_unseal(),
            Self::Staged => !assembly.custody.is_sealed() && assembly.custody.staged().is_none(),
        }
    }

    fn proof(self, assembly: &Assembly, exporter: &Exporter) -> anyhow::Result<[u8; 32]> {
        let NodeIdentity { cluster, incarnation, node } = assembly.me;
        let holder = Holder { cluster, incarnation, node };
        Ok(match self {
            Self::Current(ticket) => ticket.prove(exporter),
            Self::Staged => assembly.custody.keyring()?.prove_unsealed(holder, exporter),
        })
    }
}

/// Asks each data node once. Returns the root key and the node that sent it.
pub(super) async fn from_any_peer(
    assembly: &Assembly,
    wanted: Wanted<'_>,
) -> anyhow::Result<(OpenKey, NodeId)> {
    let records = assembly.node().roster().records();
    let mut problems = Vec::new();
    for peer in records.values() {
        if peer.id == assembly.me.node || DataNode::of(peer).is_none() {
            continue;
        }
        ensure!(wanted.is_still_needed(assembly), "the node no longer waits for the root key");
        match from_peer(assembly, peer, wanted).await {
            Ok(root) => return Ok((root, peer.id)),
            Err(error) => problems.push(format!("node {}: {error:#}", peer.id)),
        }
    }
    ensure!(!problems.is_empty(), "the cluster has no other data node");
    bail!("no peer released the root key ({})", problems.join("; "))
}

async fn from_peer(
    assembly: &Assembly,
    peer: &NodeRecord,
    wanted: Wanted<'_>,
) -> anyhow::Result<OpenKey> {
    let address = assembly.node().roster().peer_address(peer);
    let connecting = PeerConnection::connect(&assembly.tls, peer.id, address, RESPONSE_MAX);
    let connection = timeout(CONNECT_MAX, connecting).await.context("cannot connect")??;
    let (receiver, exporter) = (Joiner::new()?, connection.exporter()?);
    *assembly.pending_unseal.lock() = Some(receiver.request());
    let request = ReleaseRootKeyRequest {
        kem_public_key: receiver.request().into(),
        ticket_proof: wanted.proof(assembly, &exporter)?.to_vec().into(),
        staged: matches!(wanted, Wanted::Staged),
    };
    let response = UnsealServiceClient::new(connection.channel).release_root_key(request).await;
    *assembly.pending_unseal.lock() = None;
    let response = response.map_err(|status| anyhow!("{}", status.message()))?;
    let sealed = response.into_inner().sealed_root_key;
    Ok(receiver.receive(assembly.me.cluster, assembly.me.node, &exporter, &sealed)?)
}
