//! Checks an order to rotate the root key, and the signatures about it.

use super::check_approvals;
use crate::admission::Approval;
use crate::clock::UnixMs;
use crate::outcome::Refusal;
use crate::record::{ClusterRecord, Operator, Record, SealKind, SealRecord};
use crate::root::{Group, Member, NewKeys, RootOrder, RootRefusal};
use crate::signing::SignatureVerifier;
use crate::state::{Fault, Read};

/// Most confirmations of a switch: one from each operator and each share holder.
const CONFIRMATIONS_MAX: usize = 2 * ClusterRecord::OPERATORS_MAX;

impl RootOrder {
    /// Checks that the order describes the cluster as it is now, is valid at `now_ms`, and that
    /// enough operators have signed exactly it. Its number is checked when it is staged.
    ///
    /// # Errors
    /// [`Fault`] when the store fails; inside, the first check that fails.
    pub fn check(
        &self,
        approvals: &[Approval],
        state: &(impl Read + ?Sized),
        now_ms: UnixMs,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Result<(), Refusal>, Fault> {
        let cluster = ClusterRecord::load(state, &())?;
        let Some(cluster) = cluster.filter(|cluster| self.starts_from(cluster)) else {
            return Ok(Err(RootRefusal::Outdated.into()));
        };
        if !(1..=Self::TTL_MAX_MS).contains(&self.expires_ms.saturating_sub(now_ms)) {
            return Ok(Err(RootRefusal::Expired.into()));
        }
        if !is_same_set(&self.members, &Member::all(state)?) {
            return Ok(Err(RootRefusal::MembersChanged.into()));
        }
        let seals = SealRecord::all(state)?;
        let has_passphrase =
            seals.iter().any(|seal| matches!(seal.kind, SealKind::Passphrase { .. }));
        if !self.has_valid_groups(cluster.dev) || self.holders.is_none() != has_passphrase {
            return Ok(Err(RootRefusal::InvalidGroups.into()));
        }
        Ok(check_approvals(&self.message(), approvals, &cluster, verifier))
    }

    /// Checks that a threshold of the share holders and of the new operators have confirmed exactly
    /// these keys. One signature counts for both groups, and an invalid one refuses them all.
    ///
    /// # Errors
    /// [`Refusal`] that names the person, or says how many confirmations are missing.
    pub fn check_confirmations(
        &self,
        keys: &NewKeys,
        confirmations: &[Approval],
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), Refusal> {
        if confirmations.len() > CONFIRMATIONS_MAX {
            return Err(Refusal::limit("confirmations", CONFIRMATIONS_MAX as u64));
        }
        let message = self.confirmation(keys);
        for (at, Approval { operator: name, signature }) in confirmations.iter().enumerate() {
            let person = self.recipient(name).ok_or_else(|| Refusal::NoOperator(name.clone()))?;
            if confirmations[..at].iter().any(|other| other.operator == *name) {
                return Err(Refusal::ApprovedTwice(name.clone()));
            }
            if !verifier.verify(&person.signing_key, &message, signature) {
                return Err(Refusal::WrongApproval(name.clone()));
            }
        }
        let missing = |group: &Group| {
            let given = confirmations.iter().filter(|one| group.member(&one.operator).is_some());
            given.fold(group.threshold, |missing, _| missing.saturating_sub(1))
        };
        match (self.holders.as_ref().map_or(0, missing), missing(&self.operators)) {
            (0, 0) => Ok(()),
            (holders, operators) => {
                Err(RootRefusal::TooFewConfirmations { holders, operators }.into())
            }
        }
    }

    /// Tells whether the new operators and share holders are distinct people with thresholds that
    /// they can meet. Only the operators of a `dev` cluster may have a threshold of 1.
    #[must_use]
    pub fn has_valid_groups(&self, dev: bool) -> bool {
        let are_consistent = |holders: &Group| {
            holders.members.iter().all(|holder| {
                self.operators.members.iter().all(|one| one == holder || are_distinct(one, holder))
            })
        };
        is_valid(&self.operators, if dev { 1 } else { 2 })
            && self.holders.as_ref().is_none_or(|group| is_valid(group, 2) && are_consistent(group))
    }

    fn starts_from(&self, cluster: &ClusterRecord) -> bool {
        (self.cluster, self.incarnation) == (cluster.id, cluster.incarnation)
            && self.from.epoch == cluster.epoch
            && cluster.command_key(cluster.epoch) == Some(&self.from.public)
            && self.approvers.threshold == cluster.approvals_min
            && is_same_set(&self.approvers.members, &cluster.operators)
    }
}

fn is_valid(Group { threshold, members }: &Group, threshold_min: usize) -> bool {
    let is_unique =
        |(at, one): (usize, &Operator)| members[..at].iter().all(|other| are_distinct(one, other));
    members.len() <= ClusterRecord::OPERATORS_MAX
        && (threshold_min..=members.len()).contains(&usize::from(*threshold))
        && members.iter().enumerate().all(is_unique)
}

fn are_distinct(one: &Operator, other: &Operator) -> bool {
    one.name != other.name
        && one.signing_key != other.signing_key
        && !one.recipient.eq_ignore_ascii_case(&other.recipient)
}

/// Compares a list with the state's, which has no duplicates, in any sequence.
fn is_same_set<T: PartialEq>(listed: &[T], stored: &[T]) -> bool {
    listed.len() == stored.len() && stored.iter().all(|one| listed.contains(one))
}
