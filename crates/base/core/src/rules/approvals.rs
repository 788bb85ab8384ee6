//! Operators' approvals of an order.

use crate::admission::{AdmissionOrder, Approval};
use crate::clock::UnixMs;
use crate::outcome::Refusal;
use crate::record::ClusterRecord;
use crate::signing::SignatureVerifier;

impl AdmissionOrder {
    /// Checks that the order holds now and that enough of the cluster's operators have signed
    /// exactly it.
    ///
    /// One approval that is wrong refuses the order, however many good ones stand beside it:
    /// somebody signed something else than what is asked for, and people should look at it.
    ///
    /// # Errors
    /// [`Refusal`] that names the operator, or how many approvals there are and have to be.
    pub fn check(
        &self,
        approvals: &[Approval],
        cluster: &ClusterRecord,
        now_ms: UnixMs,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), Refusal> {
        self.check_expiry(now_ms)?;
        check_approvals(&self.message(), approvals, cluster, verifier)
    }

    fn check_expiry(&self, now_ms: UnixMs) -> Result<(), Refusal> {
        let expires_ms = self.expires_ms;
        if expires_ms <= now_ms {
            return Err(Refusal::AdmissionExpired { expires_ms, now_ms });
        }
        if expires_ms - now_ms > Self::TTL_MAX_MS {
            return Err(Refusal::AdmissionTooLong { expires_ms, now_ms });
        }
        Ok(())
    }
}

/// Checks that enough of the cluster's operators have signed exactly a message.
pub(crate) fn check_approvals(
    message: &[u8],
    approvals: &[Approval],
    cluster: &ClusterRecord,
    verifier: &dyn SignatureVerifier,
) -> Result<(), Refusal> {
    let max = AdmissionOrder::APPROVALS_MAX;
    if approvals.len() > max {
        return Err(Refusal::LimitReached { what: "approvals".to_owned(), max: max as u64 });
    }
    for (at, Approval { operator: name, signature }) in approvals.iter().enumerate() {
        let Some(operator) = cluster.operator(name) else {
            return Err(Refusal::NoOperator(name.clone()));
        };
        if approvals[..at].iter().any(|other| other.operator == *name) {
            return Err(Refusal::ApprovedTwice(name.clone()));
        }
        if !verifier.verify(&operator.signing_key, message, signature) {
            return Err(Refusal::WrongApproval(name.clone()));
        }
    }
    let (given, needed) = (approvals.len(), cluster.approvals_min);
    if given < usize::from(needed) {
        let given = u8::try_from(given).expect("at most APPROVALS_MAX");
        return Err(Refusal::TooFewApprovals { given, needed });
    }
    Ok(())
}
