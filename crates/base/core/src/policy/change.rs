//! The command that changes policies, and its refusals.

use super::{Policy, PolicyLocation, Target};
use crate::id::{Revision, ValueId};
use crate::name::CallerName;

/// Sets or deletes a policy.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct PolicyChange {
    /// Which policy.
    #[n(0)]
    pub place: PolicyLocation,
    /// `None` deletes it.
    #[n(1)]
    pub policy: Option<Policy>,
    /// The [revision](PolicyLocation::revision) that the proposer saw.
    #[n(2)]
    pub expected: Option<Revision>,
    /// The secret's origin that the proposer saw.
    #[n(3)]
    pub origin: Option<ValueId>,
}

/// Why a policy was not changed, or refuses a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum PolicyRefusal {
    /// There is none to delete.
    #[error("there is no policy {0} in this scope; see `twinkeep access list-policies`")]
    #[n(1)]
    Missing(#[n(0)] Target),
    /// No admin would be left who can manage access.
    #[error(
        "no cluster-wide admin would be allowed to manage access; exempt one admin from the Deny, \
         or grant the role to another caller first"
    )]
    #[n(2)]
    Lockout,
    /// New tags or aliases would widen the caller's own access.
    #[error(
        "a policy depends on this tag or alias, and the change would widen your own access; have \
         another caller make it, such as an admin who can change that policy"
    )]
    #[n(3)]
    OwnGain,
    /// An instance's admin would give a second instance to a caller that has no default.
    #[error(
        "caller {0} has no default instance, and this would be its second instance, counting \
         those where its access has ended; if it signs in through a login role, create that role \
         first; otherwise ask a cluster admin to run `twinkeep access set-default-instances {0} \
         --instance NAME`, or to name a default instance in its JWT issuer's rule"
    )]
    #[n(4)]
    SecondInstance(#[n(0)] CallerName),
}
