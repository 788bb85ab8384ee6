//! Serves joins: records admitted nodes, and sends the root key to data nodes. Also serves proofs
//! of possession and certificate renewals.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};
use tonic::{Request, Response, Status};
use twinkeep_core::access::Permission;
use twinkeep_core::address::HostName;
use twinkeep_core::id::{NodeId, Revision};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Digest, NodeRecord, Record, Token};
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_keyring::join::DataNode;
use twinkeep_net::ConnectInfo;
use twinkeep_peer_proto::v1::join_service_server::JoinService;
use twinkeep_peer_proto::v1::{
    JoinRequest, JoinResponse, ProvePossessionRequest, ProvePossessionResponse,
    RenewCertificateRequest, RenewCertificateResponse,
};
use twinkeep_pipeline::ports::{Committed, ControlError, ControlPlane};
use twinkeep_pki::{Facts, Identity};
use twinkeep_raft::NodeIdentity;
use twinkeep_state::command::{Command, Proposal};
use twinkeep_storage::StateDb;

use super::assembly::Assembly;
use crate::ports::control::Control;
use crate::ports::custody::NodeCustody;
use crate::ports::issuer::{Issuer, requested_key};

/// Timeout for recording a node.
const RECORD_MAX: Duration = Duration::from_secs(10);

/// Implements `JoinService`.
pub(crate) struct JoinHandler {
    me: NodeIdentity,
    control: Arc<Control>,
    state: Arc<StateDb>,
    custody: Arc<NodeCustody>,
    issuer: Arc<Issuer>,
}

impl JoinHandler {
    /// Creates the handler from the node's components.
    pub(crate) fn new(assembly: &Assembly) -> Self {
        Self {
            me: assembly.me,
            control: Arc::clone(&assembly.control),
            state: Arc::clone(&assembly.state),
            custody: Arc::clone(&assembly.custody),
            issuer: Arc::clone(&assembly.issuer),
        }
    }

    /// Records the node, or finds that it was recorded with this token. The replicated state checks
    /// admission and placement.
    async fn record(&self, node: NodeRecord, token: Option<Token>) -> Result<NodeRecord, Status> {
        // An idempotency token is scoped to the actor that generated it.
        let actor = CallerName::parse(&format!("node-{}", node.id)).ok();
        let (id, deadline) = (node.id, Instant::now() + RECORD_MAX);
        let command = Command::JoinNode { node: Box::new(node) };
        let unavailable = |error: ControlError| Status::unavailable(error.to_string());
        let committed = self
            .control
            .propose(Proposal { token, ..Proposal::new(actor, command) }, deadline)
            .await;
        let Committed { outcome, reached } = committed.map_err(unavailable)?;
        if let Outcome::Refused(refusal) = outcome {
            return Err(Status::failed_precondition(refusal.to_string()));
        }
        // A replayed outcome dates from the first attempt, and a follower may not yet have applied
        // later changes to the node.
        self.control.wait_applied(reached.index, deadline).await.map_err(unavailable)?;
        let present = NodeRecord::load(&self.state.latest(), &id);
        still_joining(present.map_err(|fault| unavailable(fault.into()))?)
    }
}

/// Rejects a node that was removed or promoted since it was recorded: the root key is never sent
/// after that.
fn still_joining(present: Option<NodeRecord>) -> Result<NodeRecord, Status> {
    present.filter(|record| record.standing == Standing::Learner).ok_or_else(|| {
        Status::failed_precondition(
            "this node was removed or promoted since it first asked to join",
        )
    })
}

/// Returns the details of the peer's certificate, and the keying material of the connection.
pub(super) fn peer<T>(request: &Request<T>) -> Result<(Facts, [u8; 32]), Status> {
    let connection = request.extensions().get::<ConnectInfo>();
    let facts = connection.and_then(|connection| connection.peer().cloned());
    match (facts, connection) {
        (Some(facts), Some(connection)) => Ok((facts, *connection.exporter())),
        _ => Err(Status::unauthenticated("the connection has no node certificate")),
    }
}

#[tonic::async_trait]
impl JoinService for JoinHandler {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (facts, exporter) = peer(&request)?;
        let request = request.into_inner();
        let Identity::Node { cluster, node, incarnation } = facts.identity else {
            return Err(Status::permission_denied("only nodes may join"));
        };
        if cluster != self.me.cluster || request.cluster_id.as_ref() as &[u8] != cluster.as_bytes()
        {
            return Err(Status::failed_precondition("this node belongs to another cluster"));
        }
        // Checked first, because a sealed node cannot sign the command.
        let keyring =
            || self.custody.keyring().map_err(|error| Status::unavailable(error.to_string()));
        keyring()?;
        let peer_host = HostName::optional(&request.peer_host)
            .map_err(|error| Status::invalid_argument(format!("peer_host: {error}")))?;
        let record = self
            .record(
                NodeRecord {
                    id: node,
                    role: if request.witness { NodeRole::Witness } else { NodeRole::Data },
                    standing: Standing::Learner,
                    placement: placement(&request)?,
                    spki_sha256: facts.spki_sha256,
                    incarnation,
                    revision: Revision::FIRST,
                    removed_ms: None,
                    peer_host,
                },
                token(&request, &facts)?,
            )
            .await?;
        tracing::info!(node = %record.id, zone = %record.placement.zone, "a node has joined");
        let sealed_root_key = match DataNode::of(&record) {
            // Taken again, because the root key may have been switched meanwhile.
            Some(to) => keyring()?
                .transfer_root(to, &exporter, &request.kem_public_key)
                .map_err(|error| Status::invalid_argument(error.to_string()))?,
            None => Vec::new(),
        };
        let recorded = ClusterRecord::load(&self.state.latest(), &())
            .map_err(|fault| Status::unavailable(fault.to_string()))?;
        let profile = recorded.map(|cluster| cluster.timing_profile()).unwrap_or_default();
        Ok(Response::new(JoinResponse {
            sealed_root_key: sealed_root_key.into(),
            timing_profile: profile.to_string(),
        }))
    }

    async fn prove_possession(
        &self,
        request: Request<ProvePossessionRequest>,
    ) -> Result<Response<ProvePossessionResponse>, Status> {
        let (facts, exporter) = peer(&request)?;
        let is_data_node = |node: NodeId| self.control.node().roster().is_data(node.get());
        if !matches!(facts.identity, Identity::Node { node, .. } if is_data_node(node)) {
            return Err(Status::permission_denied(
                "only data nodes of the cluster may request proofs, and this node does not know \
                 the requester as one; try again once it has caught up",
            ));
        }
        let is_staged = request.get_ref().staged;
        let keyring = if is_staged { self.custody.staged() } else { self.custody.keyring().ok() };
        // A node without the key responds with an empty proof.
        let proof = keyring.map(|keyring| keyring.prove_possession(&exporter).to_vec());
        Ok(Response::new(ProvePossessionResponse { proof: proof.unwrap_or_default().into() }))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let (facts, _) = peer(&request)?;
        let Identity::Node { node, incarnation, .. } = facts.identity else {
            return Err(Status::permission_denied("only members renew their certificates"));
        };
        let member = self.control.node().roster().active(node.get());
        let is_own = |record: &NodeRecord| {
            record.spki_sha256 == facts.spki_sha256 && record.incarnation == incarnation
        };
        if !member.as_ref().is_some_and(is_own) {
            return Err(Status::permission_denied("only members renew their certificates"));
        }
        let key = requested_key(&request.get_ref().csr_pem)
            .map_err(|error| Status::invalid_argument(format!("csr_pem: {error}")))?;
        if key.sha256() != facts.spki_sha256 {
            return Err(Status::invalid_argument("csr_pem: a member keeps its key"));
        }
        let chain = self.issuer.certify_node(&*self.control.view(), &key, node);
        let certificate_chain_pem =
            chain.map_err(|error| Status::unavailable(error.to_string()))?;
        tracing::info!(%node, "a member has a new certificate");
        Ok(Response::new(RenewCertificateResponse { certificate_chain_pem }))
    }
}

/// Binds a join's idempotency token to the key that the root key is encrypted to, so that only the
/// original requester can decrypt a repeated response.
fn token(request: &JoinRequest, facts: &Facts) -> Result<Option<Token>, Status> {
    if request.idempotency_token.is_empty() {
        return Ok(None);
    }
    let token = <[u8; 16]>::try_from(&request.idempotency_token[..])
        .map_err(|_| Status::invalid_argument("idempotency_token: 16 bytes, or none"))?;
    // The inputs are public keys, so an unkeyed digest is enough.
    let keys = [&facts.spki_sha256[..], &request.kem_public_key[..]].concat();
    let digest = digest(&SHA256, &keys).as_ref().try_into().expect("SHA-256 gives 32 bytes");
    Ok(Some(Token { token, operation: Permission::AdmitNode, digest: Digest(digest) }))
}

fn placement(request: &JoinRequest) -> Result<Placement, Status> {
    fn field<T: std::str::FromStr>(name: &str, text: &str) -> Result<T, Status>
    where
        T::Err: std::fmt::Display,
    {
        text.parse().map_err(|error| Status::invalid_argument(format!("{name}: {error}")))
    }
    Ok(Placement {
        zone: field("zone", &request.zone)?,
        vpc: field("vpc", &request.vpc)?,
        vswitch: field("vswitch", &request.vswitch)?,
        cidr: field("cidr", &request.cidr)?,
        client_address: field("client_address", &request.client_address)?,
        peer_address: field("peer_address", &request.peer_address)?,
    })
}

#[cfg(test)]
mod tests {
    use twinkeep_testkit::records::node_record;

    use super::*;

    #[test]
    fn join_succeeds_only_while_the_node_is_a_learner() {
        let succeeds =
            |standing| still_joining(Some(NodeRecord { standing, ..node_record(2) })).is_ok();
        assert!(succeeds(Standing::Learner));
        assert!(!succeeds(Standing::Removed) && !succeeds(Standing::Voter));
        assert!(still_joining(None).is_err());
    }
}
