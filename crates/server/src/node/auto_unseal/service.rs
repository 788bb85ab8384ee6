//! Releases the root key to restarted data nodes, and the staged root key to unsealed ones.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::counter;
use parking_lot::Mutex;
use tonic::{Request, Response, Status};
use twinkeep_audit::call::{Call, Decision, Principal, PrincipalKind, Surface};
use twinkeep_audit::{Log, Text};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::NodeId;
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::root::{Member, Staged};
use twinkeep_core::topology::NodeRole;
use twinkeep_keyring::Keyring;
use twinkeep_keyring::auto_unseal::Holder;
use twinkeep_keyring::join::{DataNode, Exporter};
use twinkeep_net::ConnectInfo;
use twinkeep_peer_proto::v1::unseal_service_client::UnsealServiceClient;
use twinkeep_peer_proto::v1::unseal_service_server::UnsealService;
use twinkeep_peer_proto::v1::{
    ConfirmUnsealRequest, ConfirmUnsealResponse, ReleaseRootKeyRequest, ReleaseRootKeyResponse,
};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_pki::Identity;
use twinkeep_pki::certificate::SpkiSha256;
use twinkeep_pki::tls::PeerTls;
use twinkeep_raft::NodeIdentity;

use super::{PendingRequest, audit};
use crate::config::UnsealConfig;
use crate::metrics::ROOT_KEY_REQUESTS_TOTAL;
use crate::node::assembly::Assembly;
use crate::node::join_service::peer;
use crate::node::peer_connection::PeerConnection;
use crate::ports::control::Control;
use crate::ports::custody::NodeCustody;

/// Limit for each of: connecting back, the callback, and the quorum read.
const STEP_MAX: Duration = Duration::from_secs(2);
/// Sealed nodes retry indefinitely, so the same denial is audited only this often.
const DENIAL_INTERVAL: Duration = Duration::from_secs(60);

/// Why the root key was not released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Refusal {
    #[error("it does not set unseal.from-peers")]
    Disabled,
    #[error("the requester is not a current data node")]
    NotDataNode,
    #[error("the requester's ticket is not valid")]
    InvalidTicket,
    #[error("the requester did not prove that it is unsealed")]
    NotUnsealed,
    #[error("the requester is not a data node of the staged order")]
    NotInOrder,
    #[error("it does not hold the staged root key")]
    NotHeld,
    #[error("the request was not confirmed at the requester's peer address")]
    Unconfirmed,
    #[error("it cannot reach the requester's peer address")]
    Unreachable,
    #[error("kem_public_key is malformed")]
    MalformedKey,
    #[error("it is sealed")]
    Sealed,
    #[error("it cannot confirm the membership with a quorum")]
    NoQuorum,
    #[error("it cannot write to its audit log")]
    NoAudit,
}

impl Refusal {
    /// Tells whether the request was denied, as opposed to this node being unable to serve it now.
    fn is_denial(self) -> bool {
        !matches!(self, Self::Sealed | Self::NotHeld | Self::NoQuorum | Self::NoAudit)
    }
}

/// The requester, according to its TLS certificate.
#[derive(Clone, Copy)]
struct Requester {
    holder: Holder,
    spki_sha256: SpkiSha256,
}

impl Requester {
    /// Checks the certificate against the node's record. The peer port also accepts nodes that have
    /// no record.
    fn check(
        self,
        me: NodeIdentity,
        record: Option<NodeRecord>,
    ) -> Result<(DataNode, NodeRecord), Refusal> {
        let Holder { cluster, incarnation, node } = self.holder;
        let record = record.ok_or(Refusal::NotDataNode)?;
        let is_member = (cluster, incarnation) == (me.cluster, me.incarnation)
            && (record.id, record.incarnation) == (node, incarnation)
            && record.spki_sha256 == self.spki_sha256;
        let recipient = DataNode::of(&record).filter(|_| is_member).ok_or(Refusal::NotDataNode)?;
        Ok((recipient, record))
    }
}

/// Implements `UnsealService`.
pub(crate) struct RootKeyService {
    is_enabled: bool,
    me: NodeIdentity,
    tls: PeerTls,
    control: Arc<Control>,
    custody: Arc<NodeCustody>,
    clock: Arc<dyn Clock>,
    audit: Arc<OnceLock<Arc<Log>>>,
    pending: Arc<PendingRequest>,
    audited_denials: Mutex<BTreeMap<(NodeId, Refusal), Instant>>,
}

impl RootKeyService {
    pub(crate) fn new(config: &UnsealConfig, assembly: &Assembly) -> Self {
        Self {
            is_enabled: config.from_peers,
            me: assembly.me,
            tls: assembly.tls.clone(),
            control: Arc::clone(&assembly.control),
            custody: Arc::clone(&assembly.custody),
            clock: Arc::clone(&assembly.clock),
            audit: Arc::clone(&assembly.audit),
            pending: Arc::clone(&assembly.pending_unseal),
            audited_denials: Mutex::default(),
        }
    }

    /// Checks a request and encrypts the root key for it.
    async fn encrypt_for(
        &self,
        requester: Requester,
        exporter: &Exporter,
        request: &ReleaseRootKeyRequest,
    ) -> Result<Vec<u8>, Refusal> {
        if !self.is_enabled && !request.staged {
            return Err(Refusal::Disabled);
        }
        let (_, record) = self.data_node(requester)?;
        self.requested_keyring(requester, exporter, request)?;
        let confirmed = self.call_back(&record, request.kem_public_key.clone()).await;
        if !confirmed.map_err(|_| Refusal::Unreachable)? {
            return Err(Refusal::Unconfirmed);
        }
        // An isolated node would not know that the requester has been removed.
        self.control.catch_up(Instant::now() + STEP_MAX).await.map_err(|_| Refusal::NoQuorum)?;
        if !self.control.is_disk_confirmed() {
            return Err(Refusal::NoQuorum);
        }
        let (recipient, _) = self.data_node(requester)?;
        // Checked again: after a switch, a proof of the old root key must not obtain the new one.
        let keyring = self.requested_keyring(requester, exporter, request)?;
        let sealed = keyring.transfer_root(recipient, exporter, &request.kem_public_key);
        sealed.map_err(|_| Refusal::MalformedKey)
    }

    /// Returns the keyring whose root key is requested, if the request's proof entitles to it.
    fn requested_keyring(
        &self,
        requester: Requester,
        exporter: &Exporter,
        request: &ReleaseRootKeyRequest,
    ) -> Result<Arc<Keyring>, Refusal> {
        let (current, holder, proof) = (self.keyring()?, requester.holder, &request.ticket_proof);
        if !request.staged {
            let is_valid = current.ticket(holder).verify(exporter, proof);
            return if is_valid { Ok(current) } else { Err(Refusal::InvalidTicket) };
        }
        let staged = Staged::current(&*self.control.view()).map_err(|_| Refusal::NoQuorum)?;
        let handout = staged.ok_or(Refusal::NotHeld)?.handout;
        let next =
            self.custody.staged().filter(|next| next.command_key() == handout.keys.command_key);
        let next = next.ok_or(Refusal::NotHeld)?;
        let spki_sha256 = requester.spki_sha256;
        let member = Member { node: holder.node, role: NodeRole::Data, spki_sha256 };
        if !handout.order.members.contains(&member) {
            return Err(Refusal::NotInOrder);
        }
        let is_valid = current.verify_unsealed(holder, exporter, proof);
        if is_valid { Ok(next) } else { Err(Refusal::NotUnsealed) }
    }

    fn keyring(&self) -> Result<Arc<Keyring>, Refusal> {
        self.custody.keyring().map_err(|_| Refusal::Sealed)
    }

    fn data_node(&self, requester: Requester) -> Result<(DataNode, NodeRecord), Refusal> {
        let record = NodeRecord::load(&*self.control.view(), &requester.holder.node);
        requester.check(self.me, record.map_err(|_| Refusal::NoQuorum)?)
    }

    /// Asks the process at the node's peer address whether the request is its own, and not from a
    /// copy of its disk.
    async fn call_back(&self, node: &NodeRecord, kem_public_key: Bytes) -> anyhow::Result<bool> {
        let address = self.control.node().roster().peer_address(node);
        let connection = PeerConnection::connect(&self.tls, node.id, address, STEP_MAX).await?;
        let mut client = UnsealServiceClient::new(connection.channel);
        let response = client.confirm_unseal(ConfirmUnsealRequest { kem_public_key }).await?;
        Ok(response.into_inner().confirmed)
    }

    fn is_new_denial(&self, node: NodeId, refusal: Refusal) -> bool {
        let mut audited = self.audited_denials.lock();
        audited.retain(|_, at| at.elapsed() < DENIAL_INTERVAL);
        let is_new = !audited.contains_key(&(node, refusal));
        audited.entry((node, refusal)).or_insert_with(Instant::now);
        is_new
    }

    async fn record(
        &self,
        requester: Requester,
        request: &Request<ReleaseRootKeyRequest>,
        denial: Option<Refusal>,
    ) -> Result<(), Refusal> {
        let node = requester.holder.node;
        let connection = request.extensions().get::<ConnectInfo>();
        let staged = request.get_ref().staged.then(|| "staged".to_owned());
        let details = [
            ("node", Some(node.to_string())),
            ("root-key", staged),
            ("reason", denial.map(|d| d.to_string())),
        ];
        let call = audit::call(&*self.clock, "ReleaseRootKey", details);
        let call = Call {
            principal: Principal {
                kind: PrincipalKind::Node,
                name: Text::new(format!("node-{node}")),
                credential: Some(requester.spki_sha256),
            },
            source: connection.map(ConnectInfo::remote),
            surface: Surface::Grpc,
            decision: denial.map_or(Decision::Allow, |_| Decision::Deny),
            outcome: Text::new(denial.map_or("OK", |_| "PERMISSION_DENIED")),
            ..call.map_err(|_| Refusal::NoAudit)?
        };
        let log = self.audit.get().ok_or(Refusal::NoAudit)?;
        audit::append(log, &call).await.map_err(|_| Refusal::NoAudit)
    }
}

#[tonic::async_trait]
impl UnsealService for RootKeyService {
    async fn release_root_key(
        &self,
        request: Request<ReleaseRootKeyRequest>,
    ) -> Result<Response<ReleaseRootKeyResponse>, Status> {
        let (facts, exporter) = peer(&request)?;
        let Identity::Node { cluster, node, incarnation } = facts.identity else {
            return Err(Status::permission_denied(Refusal::NotDataNode.to_string()));
        };
        let holder = Holder { cluster, incarnation, node };
        let requester = Requester { holder, spki_sha256: facts.spki_sha256 };
        let release = async {
            let sealed = self.encrypt_for(requester, &exporter, request.get_ref()).await?;
            self.record(requester, &request, None).await?;
            // An operator may have sealed this node while the record was synced.
            self.keyring().map(|_| sealed)
        };
        let (outcome, response) = match release.await {
            Ok(sealed) => {
                if request.get_ref().staged {
                    tracing::info!(%node, "released the staged root key");
                } else {
                    tracing::info!(%node, "released the root key to a restarted node");
                }
                ("released", Ok(ReleaseRootKeyResponse { sealed_root_key: sealed.into() }))
            }
            Err(refusal) if refusal.is_denial() => {
                if self.is_new_denial(node, refusal) {
                    let audited = self.record(requester, &request, Some(refusal)).await.is_ok();
                    tracing::warn!(%node, %refusal, audited, "denied a request for the root key");
                }
                ("denied", Err(Status::permission_denied(refusal.to_string())))
            }
            Err(refusal) => ("unavailable", Err(Status::unavailable(refusal.to_string()))),
        };
        counter!(ROOT_KEY_REQUESTS_TOTAL, "outcome" => outcome).increment(1);
        response.map(Response::new)
    }

    async fn confirm_unseal(
        &self,
        request: Request<ConfirmUnsealRequest>,
    ) -> Result<Response<ConfirmUnsealResponse>, Status> {
        let key = &request.get_ref().kem_public_key[..];
        let confirmed = self.pending.lock().as_deref() == Some(key);
        Ok(Response::new(ConfirmUnsealResponse { confirmed }))
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{ClusterId, Incarnation};
    use twinkeep_core::topology::{NodeRole, Standing};
    use twinkeep_testkit::records::node_record;

    use super::*;

    #[test]
    fn only_a_recorded_data_node_with_its_own_key_may_receive_the_root_key() {
        let record = || NodeRecord { role: NodeRole::Data, ..node_record(2) };
        let (cluster, incarnation) = (ClusterId::from_bytes([7; 16]), record().incarnation);
        let me = NodeIdentity { cluster, incarnation, node: NodeId::FIRST };
        let holder = Holder { cluster, incarnation, node: record().id };
        let requester = Requester { holder, spki_sha256: record().spki_sha256 };
        assert!(requester.check(me, Some(record())).is_ok());

        let later = Incarnation::new(9).unwrap();
        for (me, record) in [
            (me, None),
            (me, Some(NodeRecord { role: NodeRole::Witness, ..record() })),
            (me, Some(NodeRecord { standing: Standing::Removed, ..record() })),
            (me, Some(NodeRecord { spki_sha256: [0xee; 32], ..record() })),
            (me, Some(NodeRecord { incarnation: later, ..record() })),
            (NodeIdentity { incarnation: later, ..me }, Some(record())),
            (NodeIdentity { cluster: ClusterId::from_bytes([8; 16]), ..me }, Some(record())),
        ] {
            let refusal = requester.check(me, record.clone()).err();
            assert_eq!(refusal, Some(Refusal::NotDataNode), "{me:?} {record:?}");
        }
    }
}
