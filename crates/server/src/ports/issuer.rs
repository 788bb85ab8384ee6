//! Issues certificates with the cluster's CAs.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::ca::{self, CaSet};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::NodeId;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, Record, SealedRecord};
use twinkeep_core::state::{Fault, Read};
use twinkeep_keyring::CaName;
use twinkeep_pipeline::ports::{CallerIssuer, CustodyError, IssueError, Issued};
use twinkeep_pki::authority::Purpose;
use twinkeep_pki::{Authority, Callers, Endpoints, Nodes, PublicKey, Validity, pem, trusted_roots};

use super::custody::{NodeCustody, custody_error};
use crate::admin::authorities::Authorities;

/// Maximum lifetime of a node certificate. The node renews it well before expiry (`node::renewal`).
pub(crate) const NODE_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Decrypts the keys of the cluster's CAs and signs with them.
pub(crate) struct Issuer {
    custody: Arc<NodeCustody>,
    clock: Arc<dyn Clock>,
}

impl Issuer {
    /// Creates the issuer.
    pub(crate) fn new(custody: Arc<NodeCustody>, clock: Arc<dyn Clock>) -> Self {
        Self { custody, clock }
    }

    /// Returns a validity period that starts now.
    pub(crate) fn validity(&self, lifetime: Duration) -> Validity {
        Validity::starting(self.clock.unix_ms() / 1000, lifetime)
    }

    /// Issues a certificate for a node's key; returns the chain, PEM.
    pub(crate) fn certify_node(
        &self,
        state: &dyn Read,
        key: &PublicKey,
        node: NodeId,
    ) -> Result<String, IssueError> {
        let (authority, incarnation) = (self.nodes(state)?, cluster(state)?.incarnation);
        let validity = self.validity(NODE_LIFETIME).until(authority.not_after_unix());
        let certificate = authority.issue_node(key, node, incarnation, validity).map_err(failed)?;
        Ok(pem::certificates(&[certificate]))
    }

    /// Loads the node CA.
    pub(crate) fn nodes(&self, state: &dyn Read) -> Result<Authority<Nodes>, IssueError> {
        self.open(state, CaName::Nodes)
    }

    /// Loads the endpoint CA.
    pub(crate) fn endpoints(&self, state: &dyn Read) -> Result<Authority<Endpoints>, IssueError> {
        self.open(state, CaName::Endpoints)
    }

    /// Loads the caller CA.
    pub(crate) fn callers(&self, state: &dyn Read) -> Result<Authority<Callers>, IssueError> {
        self.open(state, CaName::Callers)
    }

    /// Loads a CA of the issuing generation.
    fn open<P: Purpose>(&self, state: &dyn Read, name: CaName) -> Result<Authority<P>, IssueError> {
        let keyring = self.custody.keyring().map_err(issue_error)?;
        let cluster = cluster(state)?;
        let missing = || failed(Fault::new("the cluster has no such CA"));
        let issuing = ca::trusted(state, &cluster).map_err(failed)?.into_iter().next();
        let CaSet { generation, roots } = issuing.ok_or_else(missing)?;
        let key = keyring.open_ca_key(state, name, generation);
        let key = key.map_err(|e| issue_error(custody_error(e)))?.ok_or_else(missing)?;
        Authority::load(cluster.id, P::root_of(roots), key.danger_expose()).map_err(failed)
    }
}

fn cluster(state: &dyn Read) -> Result<ClusterRecord, IssueError> {
    let record = ClusterRecord::load(state, &()).map_err(failed)?;
    record.ok_or_else(|| failed(Fault::new("the cluster is not initialized")))
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> IssueError {
    IssueError::Failed(error.into())
}

fn issue_error(error: CustodyError) -> IssueError {
    match error {
        CustodyError::Sealed => IssueError::Sealed,
        error => failed(error),
    }
}

/// Reads the public key out of a signing request.
pub(crate) fn requested_key(csr_pem: &str) -> Result<PublicKey, IssueError> {
    let request = pem::read_certificate_request(csr_pem.as_bytes())
        .map_err(|e| IssueError::BadRequest(e.to_string()))?;
    PublicKey::of_request(&request).map_err(|e| IssueError::BadRequest(e.to_string()))
}

impl CallerIssuer for Issuer {
    fn issue(
        &self,
        state: &dyn Read,
        caller: &CallerName,
        csr_pem: &str,
        lifetime: Duration,
        is_final: bool,
    ) -> Result<Issued, IssueError> {
        let key = requested_key(csr_pem)?;
        let authority = self.callers(state)?;
        let validity = self.validity(lifetime).until(authority.not_after_unix()).final_if(is_final);
        let certificate = authority.issue_caller(&key, caller.clone(), validity).map_err(failed)?;
        let endpoint_roots = trusted_roots::<Endpoints>(state, &cluster(state)?).map_err(failed)?;
        Ok(Issued {
            facts: twinkeep_pki::Facts::of(&certificate).map_err(failed)?,
            certificate_chain_pem: pem::certificates(&[certificate]),
            endpoint_trust_pem: pem::certificates(&endpoint_roots),
            not_after_unix_ms: validity.not_after_unix().saturating_mul(1000),
        })
    }

    fn new_cas(
        &self,
        state: &dyn Read,
        generation: u32,
        lifetime: Duration,
    ) -> Result<(CaSet, Vec<SealedRecord>), IssueError> {
        let keyring = self.custody.keyring().map_err(issue_error)?;
        let authorities =
            Authorities::create(cluster(state)?.id, generation, self.validity(lifetime))
                .map_err(failed)?;
        let keys = authorities.sealed(&keyring, generation).map_err(failed)?;
        Ok((CaSet { generation, roots: authorities.roots() }, keys))
    }
}
