//! Fences nodes that were excluded from the cluster while they were offline.
//!
//! A recovery may have excluded such a node, or an operator may have removed it. Members no longer
//! replicate to it, so it would keep using keys according to its stale state. Every running node
//! therefore contacts the excluded nodes periodically and indefinitely, since they may come back
//! after weeks. For a recovery, the proof is the order that the operators signed, whoever delivers
//! it. For a removal, the proof is a statement signed by an unsealed data node. The fenced node
//! records the fact on disk before it responds, then stops and never serves again.
//!
//! A node that was removed before a recovery is not fenced after it, because no node of the new
//! incarnation can sign for the old one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status};
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record, RecoveryRecord};
use twinkeep_core::recovery::RecoveryOrder;
use twinkeep_core::signing::{Purpose, SignatureVerifier as _, Signer};
use twinkeep_core::topology::Standing;
use twinkeep_keyring::CommandVerifier;
use twinkeep_net::Connector;
use twinkeep_peer_proto::v1::fence_request::Proof;
use twinkeep_peer_proto::v1::fence_service_client::FenceServiceClient;
use twinkeep_peer_proto::v1::fence_service_server::FenceService;
use twinkeep_peer_proto::v1::{FenceRequest, FenceResponse, Removal};
use twinkeep_pki::certificate::{Facts, SpkiSha256};
use twinkeep_pki::{Identity, PeerTrust};
use twinkeep_raft::{CommandSigner as _, NodeIdentity, Roster};
use twinkeep_storage::StateDb;

use super::assembly::Assembly;
use super::join_service::peer;
use crate::identity::DataDir;
use crate::incarnations::{self, RecoveryMarker, RecoveryProgress};

/// How often excluded nodes are contacted.
const FENCE_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for one excluded node.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of nodes contacted concurrently. The list never shrinks, and most of its nodes
/// are permanently gone.
const CONCURRENT_FENCES_MAX: usize = 8;

/// Implements `FenceService`.
pub(crate) struct FenceHandler {
    me: NodeIdentity,
    data: DataDir,
    roster: Arc<Roster>,
    state: Arc<StateDb>,
    fenced: CancellationToken,
    removed: CancellationToken,
    /// Held while this node records its removal, because several peers report it concurrently.
    writing: Mutex<()>,
}

impl FenceHandler {
    /// Creates the handler. `data` is the folder in which the node records its exclusion.
    pub(crate) fn new(data: &DataDir, assembly: &Assembly) -> Self {
        Self {
            me: assembly.me,
            data: data.clone(),
            roster: Arc::clone(assembly.node().roster()),
            state: Arc::clone(&assembly.state),
            fenced: assembly.fenced.clone(),
            removed: assembly.removed.clone(),
            writing: Mutex::new(()),
        }
    }

    fn cluster(&self) -> Result<ClusterRecord, Status> {
        let cluster = ClusterRecord::load(&self.state.latest(), &());
        let cluster = cluster.map_err(|error| Status::internal(error.to_string()))?;
        cluster.ok_or_else(|| {
            Status::failed_precondition("this node has not applied any log entry yet")
        })
    }

    fn verify_recovery(&self, bytes: &[u8]) -> Result<RecoveryOrder, Status> {
        let recovery = RecoveryRecord::from_bytes(bytes)
            .ok_or_else(|| Status::invalid_argument("recovery: cannot be decoded"))?;
        let cluster = self.cluster()?;
        let order = recovery.order;
        let order =
            order.ok_or_else(|| Status::invalid_argument("recovery: the order is missing"))?;
        let signed = order.check_signed(&recovery.approvals, &cluster, &CommandVerifier);
        signed.map_err(|unfit| Status::failed_precondition(unfit.to_string()))?;
        Ok(order)
    }

    /// Handles the report of a recovery; returns `true` if the recovery excluded this node.
    fn handle_recovery(&self, bytes: &[u8]) -> Result<bool, Status> {
        let order = self.verify_recovery(bytes)?;
        let fenced = order.lost.contains(&self.me.node);
        if fenced {
            let ended = RecoveryMarker::new(RecoveryProgress::Lost, &order);
            ended.save(&self.data).map_err(|error| not_written(&error))?;
            tracing::error!(
                by = %order.ends,
                "the cluster was recovered without this node; stopping"
            );
            self.fenced.cancel();
        } else {
            tracing::warn!(
                "the cluster was recovered, and this node is a survivor that must join the next \
                 incarnation"
            );
        }
        Ok(fenced)
    }

    /// Handles the report of a removal by `sender`; returns `true` if this node stops because of
    /// it.
    fn handle_removal(&self, sender: &Facts, removal: &Removal) -> Result<bool, Status> {
        let &Identity::Node { node, incarnation, .. } = &sender.identity else {
            return Err(Status::permission_denied("removal: only nodes may report a removal"));
        };
        let is_member = self.roster.trusts(node, incarnation, &sender.spki_sha256);
        if !(is_member && self.roster.is_data(node.get())) {
            return Err(Status::permission_denied("removal: only data nodes may report a removal"));
        }
        if !is_signed(removal, node, self.me, &self.cluster()?) {
            return Err(Status::failed_precondition("removal: it is not signed for this node"));
        }
        let _writing = self.writing.lock();
        // A node that is online when it is removed learns of the removal from the log, and finishes
        // its calls.
        if self.removed.is_cancelled() || self.roster.is_removed(self.me.node.get()) {
            return Ok(false);
        }
        incarnations::record_removal(&self.data, self.me).map_err(|error| not_written(&error))?;
        self.removed.cancel();
        Ok(true)
    }
}

/// Tells whether `sender` has signed this node's removal with the cluster's command key.
fn is_signed(removal: &Removal, sender: NodeId, me: NodeIdentity, cluster: &ClusterRecord) -> bool {
    let Ok(epoch) = Epoch::new(removal.epoch) else { return false };
    let Ok(signature) = <&[u8; 64]>::try_from(&removal.signature[..]) else { return false };
    let NodeIdentity { cluster: id, incarnation, node } = me;
    let signer = Signer { cluster: id, incarnation, epoch, node: sender };
    let message = signer.message(Purpose::Removal, &node.get().to_be_bytes());
    let key = cluster.command_key(epoch);
    key.is_some_and(|key| CommandVerifier.verify(key, &message, signature))
}

fn not_written(error: &anyhow::Error) -> Status {
    let error = format!("{error:#}");
    tracing::error!(error, "cannot record on disk that this node was excluded from the cluster");
    Status::internal("cannot write the record to disk")
}

#[tonic::async_trait]
impl FenceService for FenceHandler {
    async fn fence(
        &self,
        request: Request<FenceRequest>,
    ) -> Result<Response<FenceResponse>, Status> {
        let (sender, _) = peer(&request)?;
        let fenced = match request.into_inner().proof {
            Some(Proof::Recovery(bytes)) => self.handle_recovery(&bytes)?,
            Some(Proof::Removal(removal)) => self.handle_removal(&sender, &removal)?,
            None => return Err(Status::invalid_argument("proof: missing")),
        };
        Ok(Response::new(FenceResponse { fenced }))
    }
}

/// A node that was removed, or excluded by a recovery.
struct FenceTarget {
    node: NodeId,
    incarnation: Incarnation,
    spki_sha256: SpkiSha256,
    address: SocketAddr,
}

impl FenceTarget {
    fn of(node: &NodeRecord) -> Self {
        Self {
            node: node.id,
            incarnation: node.incarnation,
            spki_sha256: node.spki_sha256,
            address: node.placement.peer_address,
        }
    }
}

/// Trusts only this node, for the connection that fences it.
impl PeerTrust for FenceTarget {
    fn trusts(&self, node: NodeId, incarnation: Incarnation, spki_sha256: &SpkiSha256) -> bool {
        (node, incarnation, spki_sha256) == (self.node, self.incarnation, &self.spki_sha256)
    }

    fn pins(&self, node: NodeId, incarnation: Incarnation, spki_sha256: &SpkiSha256) -> bool {
        self.trusts(node, incarnation, spki_sha256)
    }
}

/// Fences excluded nodes until the process exits.
pub(crate) async fn fence_excluded_nodes(assembly: Arc<Assembly>) {
    // Separately, so that slow DNS does not delay the recorded addresses.
    tokio::join!(fence_periodically(&assembly, false), fence_periodically(&assembly, true));
}

/// Returns the members, and the removed nodes at each new address that their host names resolve to.
async fn resolved(nodes: Vec<NodeRecord>) -> Vec<NodeRecord> {
    let (removed, mut all): (Vec<_>, Vec<_>) =
        nodes.into_iter().partition(|node| node.standing == Standing::Removed);
    for node in &removed {
        for address in crate::lookup::peer(node).await {
            if address != node.placement.peer_address {
                let mut moved = node.clone();
                moved.placement.peer_address = address;
                all.push(moved);
            }
        }
    }
    all
}

async fn fence_periodically(assembly: &Assembly, by_name: bool) {
    let mut tick = interval(FENCE_INTERVAL);
    loop {
        tick.tick().await;
        let nodes = assembly.node().roster().records().values().cloned().collect();
        let nodes = if by_name { resolved(nodes).await } else { nodes };
        match fence_targets(assembly, &nodes) {
            Ok(lost) => {
                let fence_one = |(lost, proof)| fence_and_log(assembly, lost, proof);
                stream::iter(lost).for_each_concurrent(CONCURRENT_FENCES_MAX, fence_one).await;
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(error, "cannot read the list of excluded nodes");
            }
        }
    }
}

/// Returns the excluded nodes, each with the proof to send. Skips addresses that a current member
/// uses.
fn fence_targets(
    assembly: &Assembly,
    nodes: &[NodeRecord],
) -> anyhow::Result<Vec<(FenceTarget, Proof)>> {
    let state = assembly.state.latest();
    let members = nodes.iter().filter(|node| node.standing != Standing::Removed);
    let taken: BTreeSet<_> = members.map(|node| node.placement.peer_address).collect();
    let gone = || nodes.iter().filter(|node| !taken.contains(&node.placement.peer_address));
    let mut all = Vec::new();
    for recovery in RecoveryRecord::history(&state)? {
        let proof = Proof::Recovery(recovery.to_bytes().into());
        let Some(order) = recovery.order else { continue };
        let excluded = gone().filter(|node| order.lost.contains(&node.id));
        all.extend(excluded.map(|node| (FenceTarget::of(node), proof.clone())));
    }
    let removed = gone().filter(|node| {
        node.standing == Standing::Removed && node.incarnation == assembly.me.incarnation
    });
    all.extend(
        removed.filter_map(|node| Some((FenceTarget::of(node), removal(assembly, node.id)?))),
    );
    Ok(all)
}

/// Signs a node's removal with the cluster's command key; `None` if this node is sealed.
fn removal(assembly: &Assembly, node: NodeId) -> Option<Proof> {
    let signed = assembly.custody.sign(Purpose::Removal, &node.get().to_be_bytes());
    let (epoch, signature) = signed?;
    Some(Proof::Removal(Removal { epoch: epoch.get(), signature: signature.to_vec().into() }))
}

/// Fences one node, and logs a warning if the node was running.
async fn fence_and_log(assembly: &Assembly, lost: FenceTarget, proof: Proof) {
    let node = lost.node;
    match send_fence(assembly, lost, proof).await {
        Ok(true) => {
            tracing::warn!(%node, "an excluded node came back and was fenced");
        }
        Ok(false) => {}
        Err(error) => tracing::debug!(%node, %error, "an excluded node is unreachable"),
    }
}

/// Sends the proof to one node; returns whether the node stops.
async fn send_fence(assembly: &Assembly, lost: FenceTarget, proof: Proof) -> anyhow::Result<bool> {
    let endpoint =
        Endpoint::from_shared(format!("http://{}", lost.address))?.timeout(FENCE_TIMEOUT);
    let node = lost.node;
    let tls = assembly.tls.trusting(Arc::new(lost)).client(Some(node))?;
    let channel = endpoint.connect_with_connector(Connector::new(tls, FENCE_TIMEOUT)).await?;
    let request = FenceRequest { proof: Some(proof) };
    let response = FenceServiceClient::new(channel).fence(request).await?;
    Ok(response.into_inner().fenced)
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use twinkeep_core::id::ClusterId;
    use twinkeep_testkit::records::cluster_record;

    use super::*;

    const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

    fn id(node: u64) -> NodeId {
        NodeId::new(node).unwrap()
    }

    fn signed(purpose: Purpose, signer: Signer, payload: &[u8]) -> Removal {
        let key = Ed25519KeyPair::from_seed_unchecked(&[5; 32]).unwrap();
        let signature = key.sign(&signer.message(purpose, payload));
        Removal { epoch: signer.epoch.get(), signature: signature.as_ref().to_vec().into() }
    }

    #[test]
    fn removal_proof_is_bound_to_node_incarnation_and_sender() {
        let key = Ed25519KeyPair::from_seed_unchecked(&[5; 32]).unwrap();
        let public = key.public_key().as_ref().try_into().unwrap();
        let cluster = cluster_record(CLUSTER, public, [9; 32]);
        let me = NodeIdentity { cluster: CLUSTER, incarnation: Incarnation::FIRST, node: id(4) };
        let incarnation = Incarnation::FIRST;
        let sender = Signer { cluster: CLUSTER, incarnation, epoch: Epoch::FIRST, node: id(1) };
        let four = 4_u64.to_be_bytes();
        let is_valid = |removal| is_signed(&removal, id(1), me, &cluster);
        assert!(is_valid(signed(Purpose::Removal, sender, &four)));

        assert!(!is_valid(signed(Purpose::Command, sender, &four)), "another purpose");
        assert!(!is_valid(signed(Purpose::Removal, sender, &3_u64.to_be_bytes())), "another node");
        let other = Signer { node: id(2), ..sender };
        assert!(!is_valid(signed(Purpose::Removal, other, &four)), "another sender");
        let other = Signer { incarnation: Incarnation::new(2).unwrap(), ..sender };
        assert!(!is_valid(signed(Purpose::Removal, other, &four)), "another incarnation");
        let other = Signer { cluster: ClusterId::from_bytes([8; 16]), ..sender };
        assert!(!is_valid(signed(Purpose::Removal, other, &four)), "another cluster");
        let other = Signer { epoch: Epoch::new(2).unwrap(), ..sender };
        assert!(!is_valid(signed(Purpose::Removal, other, &four)), "an epoch without a key");
        assert!(!is_valid(Removal { epoch: 0, signature: vec![0; 64].into() }));
        assert!(!is_valid(Removal { epoch: 1, signature: vec![0; 63].into() }));
    }
}
