//! Recovery of admin access: the order that operators approve when no administrator can call the
//! cluster.
//!
//! What an operator signs. Integers are big-endian.
//!
//! | offset | size | field                                                    |
//! |-------:|-----:|----------------------------------------------------------|
//! | 0      | 21   | label `twinkeep-approval-v1`, 0x00                       |
//! | 21     | 1    | what is approved: 0x03 recovery of admin access          |
//! | 22     | 16   | cluster id                                               |
//! | 38     | 8    | incarnation                                              |
//! | 46     | 32   | SHA-256 of the new administrator's public key (SPKI DER) |
//! | 78     | 8    | expiry, milliseconds since 1970                          |
//! | 86     | 1    | n, length of the caller's name                           |
//! | 87     | n    | caller                                                   |

use crate::admission::{AdmissionOrder, Approval};
use crate::clock::UnixMs;
use crate::id::{ClusterId, Incarnation};
use crate::name::CallerName;
use crate::outcome::Refusal;
use crate::record::ClusterRecord;
use crate::rules::check_approvals;
use crate::signing::{Purpose, SignatureVerifier};

const KIND_ADMIN_RECOVERY: u8 = 3;

/// What operators approve: that the holder of a key gets a caller certificate with the cluster-wide
/// admin role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminOrder {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its incarnation: a restore or recovery invalidates earlier orders.
    pub incarnation: Incarnation,
    /// The name in the certificate.
    pub caller: CallerName,
    /// SHA-256 of the public key (SPKI DER) that is certified.
    pub spki_sha256: [u8; 32],
    /// When the order expires.
    pub expires_ms: UnixMs,
}

/// Why an [`AdminOrder`] is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminOrderError {
    /// It names another cluster or incarnation.
    #[error(
        "the order is for another cluster or incarnation; write a new one with `twinkeep recover \
         admin-order`"
    )]
    OtherCluster,
    /// It has expired, or would be valid for too long.
    #[error(
        "the order has expired or expires more than a day from now, by this node's clock; write a \
         new one with `twinkeep recover admin-order`"
    )]
    Expiry,
    /// The approvals are wrong or too few.
    #[error(transparent)]
    Approvals(#[from] Refusal),
}

impl AdminOrder {
    /// Returns the exact bytes that are signed.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        let caller = self.caller.as_str().as_bytes();
        let caller_len = u8::try_from(caller.len()).expect("a caller's name has at most 64 bytes");
        [
            Purpose::Approval.label().as_bytes(),
            &[0, KIND_ADMIN_RECOVERY],
            self.cluster.as_bytes(),
            &self.incarnation.get().to_be_bytes(),
            &self.spki_sha256,
            &self.expires_ms.to_be_bytes(),
            &[caller_len],
            caller,
        ]
        .concat()
    }

    /// Checks that the order is for this cluster, is valid now, and that enough operators have
    /// signed exactly it.
    ///
    /// # Errors
    /// [`AdminOrderError`] with the first check that fails.
    pub fn check(
        &self,
        approvals: &[Approval],
        cluster: &ClusterRecord,
        now_ms: UnixMs,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), AdminOrderError> {
        if (self.cluster, self.incarnation) != (cluster.id, cluster.incarnation) {
            return Err(AdminOrderError::OtherCluster);
        }
        if !(1..=AdmissionOrder::TTL_MAX_MS).contains(&self.expires_ms.saturating_sub(now_ms)) {
            return Err(AdminOrderError::Expiry);
        }
        Ok(check_approvals(&self.message(), approvals, cluster, verifier)?)
    }
}
