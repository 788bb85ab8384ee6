//! Checks that a learner holds the root key before it is promoted to voter, and that a data node
//! holds the staged root key before the switch.
//!
//! The proof is bound to the TLS connection on which it is requested, so it cannot be relayed from
//! another node.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::record::NodeRecord;
use twinkeep_keyring::Keyring;
use twinkeep_keyring::join::Exporter;
use twinkeep_peer_proto::v1::{Header, ProvePossessionRequest};
use twinkeep_pipeline::ports::{ClusterError, ControlError};
use twinkeep_pki::tls::PeerTls;
use twinkeep_raft::NodeIdentity;

use super::peer_connection::PeerConnection;
use crate::ports::custody::NodeCustody;

/// Timeout for a proof, including the connection.
const PROOF_MAX: Duration = Duration::from_secs(2);

/// Requests and verifies learners' proofs of possession.
#[derive(Clone)]
pub(crate) struct PossessionChecker {
    tls: PeerTls,
    me: NodeIdentity,
    custody: Arc<NodeCustody>,
}

impl PossessionChecker {
    /// Creates the checker. `custody` holds the keys that verify the proofs.
    pub(crate) fn new(tls: PeerTls, me: NodeIdentity, custody: Arc<NodeCustody>) -> Self {
        Self { tls, me, custody }
    }

    /// Asks a data node to prove that it is unsealed.
    pub(crate) async fn check(&self, record: &NodeRecord) -> Result<(), ClusterError> {
        let keyring = self.custody.keyring().map_err(|_| ControlError::Sealed)?;
        let (exporter, proof) = self.request_proof(record).await?;
        if keyring.verify_possession(&exporter, &proof) {
            Ok(())
        } else {
            Err(ClusterError::NotReady {
                node: record.id,
                why: "it is sealed; unseal it first".into(),
            })
        }
    }

    /// Asks a data node to prove that it holds the staged keyring `next`.
    pub(crate) async fn check_staged(
        &self,
        record: &NodeRecord,
        next: &Keyring,
    ) -> anyhow::Result<()> {
        let (exporter, proof) = self.proof(record, true).await?;
        anyhow::ensure!(
            next.verify_possession(&exporter, &proof),
            "it does not hold the staged key"
        );
        Ok(())
    }

    async fn request_proof(
        &self,
        record: &NodeRecord,
    ) -> Result<(Exporter, Vec<u8>), ClusterError> {
        self.proof(record, false).await.map_err(|error| ClusterError::NotReady {
            node: record.id,
            why: format!("cannot request its proof: {error:#}"),
        })
    }

    async fn proof(
        &self,
        record: &NodeRecord,
        staged: bool,
    ) -> anyhow::Result<(Exporter, Vec<u8>)> {
        let address = record.placement.peer_address;
        let mut connection =
            PeerConnection::connect(&self.tls, record.id, address, PROOF_MAX).await?;
        let header = Header {
            cluster_id: self.me.cluster.as_bytes().to_vec().into(),
            incarnation: self.me.incarnation.get(),
            from: self.me.node.get(),
            to: record.id.get(),
            starts: bytes::Bytes::new(),
        };
        let request = ProvePossessionRequest { header: Some(header), staged };
        let response = connection.client.prove_possession(request).await;
        let proof =
            response.map_err(|status| anyhow::anyhow!("{}", status.message()))?.into_inner();
        Ok((connection.exporter()?, proof.proof.to_vec()))
    }
}
