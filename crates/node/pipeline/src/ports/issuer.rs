//! Certificates for callers, and new CAs.

use std::time::Duration;

use twinkeep_core::ca::CaSet;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::SealedRecord;
use twinkeep_core::state::Read;

use crate::error::IssueError;

/// Signs certificates with the cluster's caller CA.
pub trait CallerIssuer: Send + Sync {
    /// Signs the public key of a request for a caller. Names in the request are ignored.
    /// `is_final` marks the certificate as not renewable.
    ///
    /// # Errors
    /// [`IssueError`].
    fn issue(
        &self,
        state: &dyn Read,
        caller: &CallerName,
        csr_pem: &str,
        lifetime: Duration,
        is_final: bool,
    ) -> Result<Issued, IssueError>;

    /// Creates a generation of the three CAs. Returns their roots and their wrapped private keys.
    ///
    /// # Errors
    /// [`IssueError`].
    fn new_cas(
        &self,
        state: &dyn Read,
        generation: u32,
        lifetime: Duration,
    ) -> Result<(CaSet, Vec<SealedRecord>), IssueError>;
}

/// An issued certificate and its trust anchors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate and those above it, PEM.
    pub certificate_chain_pem: String,
    /// The roots to trust when a node is called, PEM.
    pub endpoint_trust_pem: String,
    /// When the certificate expires, in milliseconds since the Unix epoch.
    pub not_after_unix_ms: u64,
    /// The certificate's parsed fields.
    pub facts: twinkeep_pki::Facts,
}
