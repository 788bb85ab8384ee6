//! Checks the signatures that authorize a new audit key, without a cluster.
//!
//! The audit key changes with the root key. The former operators approve an order that names the
//! new ones, and those confirm the new audit key. The first approvers' keys come from the record
//! itself, so an auditor must compare them with keys that they already know.

use ring::signature::{ED25519, UnparsedPublicKey};
use twinkeep_core::root::{Group, RootRotationRecord};
use twinkeep_core::signing::SignatureVerifier;

/// Why a rotation does not authorize its audit key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unauthorized {
    /// The approvals do not meet the former operators' threshold.
    #[error("too few of its operators' approvals are valid")]
    Approvals,
    /// A confirmation is wrong, or there are too few.
    #[error("its confirmations are invalid or too few")]
    Confirmations,
    /// The previous rotation resulted in other operators or another audit key.
    #[error("it does not start from the operators and the audit key of the previous rotation")]
    Discontinuous,
}

struct Ed25519;

impl SignatureVerifier for Ed25519 {
    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        UnparsedPublicKey::new(&ED25519, public).verify(message, signature).is_ok()
    }
}

/// Checks a rotation's approvals and confirmations, and that it continues `previous`.
///
/// # Errors
/// [`Unauthorized`] with the first thing that is wrong.
pub fn check(
    rotation: &RootRotationRecord,
    previous: Option<&RootRotationRecord>,
) -> Result<(), Unauthorized> {
    let RootRotationRecord { order, keys, confirmations, .. } = rotation;
    if !is_approved(rotation) {
        return Err(Unauthorized::Approvals);
    }
    let confirmed = order.check_confirmations(keys, confirmations, &Ed25519);
    if confirmed.is_err() || confirmations.is_empty() {
        return Err(Unauthorized::Confirmations);
    }
    let is_continued = |previous: &RootRotationRecord| {
        previous.keys.audit_key == keys.former_audit_key
            && is_same(&previous.order.operators, &order.approvers)
    };
    if previous.is_none_or(is_continued) { Ok(()) } else { Err(Unauthorized::Discontinuous) }
}

/// Every approval must be valid, so that each can be shown as a signer.
fn is_approved(RootRotationRecord { order, approvals, .. }: &RootRotationRecord) -> bool {
    let message = order.message();
    let are_valid = approvals.iter().enumerate().all(|(at, approval)| {
        let operator = order.approvers.member(&approval.operator);
        operator.is_some_and(|one| Ed25519.verify(&one.signing_key, &message, &approval.signature))
            && approvals[..at].iter().all(|other| other.operator != approval.operator)
    });
    are_valid && approvals.len() >= usize::from(order.approvers.threshold.max(1))
}

fn is_same(one: &Group, other: &Group) -> bool {
    one.threshold == other.threshold
        && one.members.len() == other.members.len()
        && one.members.iter().all(|member| other.members.contains(member))
}

#[cfg(test)]
mod tests {
    use twinkeep_core::admission::Approval;
    use twinkeep_core::id::{ClusterId, Epoch, Incarnation};
    use twinkeep_core::record::{CommandKey, Digest, Operator};
    use twinkeep_core::root::{Handover, NewKeys, RootOrder};

    use super::*;
    use crate::signed::Signer as _;
    use crate::testing::TestSigner;

    fn operator(seed: u8) -> Operator {
        let name = format!("op{seed}").parse().unwrap();
        Operator { name, recipient: format!("age1{seed}"), signing_key: TestSigner(seed).key().0 }
    }

    fn signed(seeds: [u8; 2], message: &[u8]) -> Vec<Approval> {
        let sign = |seed| Approval {
            operator: operator(seed).name,
            signature: TestSigner(seed).sign(message).unwrap().1,
        };
        seeds.map(sign).to_vec()
    }

    /// Replaces two operators, and the audit key `former` with the next one.
    fn rotation(from: [u8; 2], to: [u8; 2], former: u8) -> RootRotationRecord {
        let group = |seeds: [u8; 2]| Group { threshold: 2, members: seeds.map(operator).to_vec() };
        let command_key = CommandKey { epoch: Epoch::FIRST, public: [1; 32] };
        let order = RootOrder {
            cluster: ClusterId::from_bytes([1; 16]),
            incarnation: Incarnation::FIRST,
            number: 1,
            from: command_key.clone(),
            approvers: group(from),
            operators: group(to),
            holders: None,
            hsm_seal: false,
            members: Vec::new(),
            expires_ms: 1,
            compromised: None,
        };
        let keys = NewKeys {
            command_key: command_key.clone(),
            audit_key: [former + 1; 32],
            former_audit_key: [former; 32],
            files_sha256: Digest([0; 32]),
        };
        RootRotationRecord {
            approvals: signed(from, &order.message()),
            confirmations: signed(to, &order.confirmation(&keys)),
            order,
            keys,
            handover: Handover { to: command_key, signature: [0; 64] },
            index: 1,
            at_ms: 1,
        }
    }

    #[test]
    fn audit_key_needs_the_former_and_the_new_operators() {
        let changed = |change: fn(&mut RootRotationRecord)| {
            let mut rotation = rotation([1, 2], [2, 3], 7);
            change(&mut rotation);
            check(&rotation, None).err()
        };
        assert_eq!(changed(|_| {}), None);
        let approvals = Some(Unauthorized::Approvals);
        assert_eq!(changed(|one| one.approvals.truncate(1)), approvals);
        assert_eq!(changed(|one| one.approvals[1] = one.approvals[0].clone()), approvals);
        assert_eq!(changed(|one| one.order.operators.threshold = 1), approvals);
        let confirmations = Some(Unauthorized::Confirmations);
        assert_eq!(changed(|one| one.confirmations.truncate(1)), confirmations);
        assert_eq!(changed(|one| one.keys.audit_key = [9; 32]), confirmations);
    }

    #[test]
    fn removed_operator_cannot_continue_the_history() {
        let first = rotation([1, 2], [2, 3], 7);
        assert_eq!(check(&rotation([3, 2], [3, 4], 8), Some(&first)), Ok(()));
        for other in [rotation([1, 2], [1, 2], 8), rotation([2, 3], [2, 3], 7)] {
            assert_eq!(check(&other, Some(&first)), Err(Unauthorized::Discontinuous));
        }
    }
}
