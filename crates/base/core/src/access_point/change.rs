//! The command that changes access points, and its refusals.

use super::{AccessPoint, ClientKey, ClientKeyId, NamedPolicy, NetworkRule};
use crate::closed_set::closed_set;
use crate::id::Revision;
use crate::name::{CallerName, NetworkRuleName, PolicyName};

/// A change to the catalog or to client keys.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct AccessPointChange {
    /// What changes.
    #[n(0)]
    pub edit: AccessPointEdit,
    /// The catalog's revision that the proposer saw. Unused from cluster version 16.
    #[n(1)]
    pub expected: Option<Revision>,
    /// From cluster version 16, a log index that the proposer had applied before it read the
    /// definition. The edit is refused if the definition has changed since.
    #[n(2)]
    pub as_of: Option<u64>,
}

/// What a [`AccessPointChange`] does. Numbers are stored and signed; they are not reused.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum AccessPointEdit {
    /// Sets an access point, or deletes it with its client keys.
    #[n(1)]
    AccessPoint(#[n(0)] CallerName, #[n(1)] Option<AccessPoint>),
    /// Sets or deletes a policy.
    #[n(2)]
    Policy(#[n(0)] PolicyName, #[n(1)] Option<NamedPolicy>),
    /// Sets or deletes a network rule.
    #[n(3)]
    NetworkRule(#[n(0)] NetworkRuleName, #[n(1)] Option<NetworkRule>),
    /// Adds a client key.
    #[n(4)]
    AddClientKey(#[n(0)] ClientKey),
    /// Deletes a client key.
    #[n(5)]
    DeleteClientKey(#[n(0)] ClientKeyId),
}

impl AccessPointChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match &self.edit {
            AccessPointEdit::AccessPoint(name, _) => {
                ("change an access point", Some(name.to_string()))
            }
            AccessPointEdit::Policy(name, _) => {
                ("change an access point policy", Some(name.to_string()))
            }
            AccessPointEdit::NetworkRule(name, _) => {
                ("change a network rule", Some(name.to_string()))
            }
            AccessPointEdit::AddClientKey(key) => ("create a client key", Some(key.id.to_string())),
            AccessPointEdit::DeleteClientKey(id) => ("delete a client key", Some(id.to_string())),
        }
    }
}

closed_set! {
    /// The kind of object that a refusal names.
    Kind, "kind", {
        /// An [`AccessPoint`].
        AccessPoint = 1, "access point";
        /// A [`NamedPolicy`].
        Policy = 2, "access point policy";
        /// A [`NetworkRule`].
        NetworkRule = 3, "network rule";
        /// A [`ClientKey`].
        ClientKey = 4, "client key";
    }
}

impl Kind {
    const fn list_command(self) -> &'static str {
        match self {
            Self::AccessPoint => "list",
            Self::Policy => "list-policies",
            Self::NetworkRule => "list-network-rules",
            Self::ClientKey => "list-client-keys",
        }
    }
}

/// Why access points were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum AccessPointRefusal {
    /// No such object.
    #[error(
        "{0} {1} does not exist; see `twinkeep access-point {command}`",
        command = .0.list_command()
    )]
    #[n(1)]
    Missing(#[n(0)] Kind, #[n(1)] String),
    /// The name is taken.
    #[error("{0} {1} already exists; update it, or choose another name")]
    #[n(2)]
    Exists(#[n(0)] Kind, #[n(1)] String),
    /// An access point has the policy.
    #[error("policy {0} is in use; remove it from access point {1} first")]
    #[n(3)]
    PolicyInUse(#[n(0)] PolicyName, #[n(1)] CallerName),
    /// A policy has the network rule.
    #[error("network rule {0} is in use; remove it from policy {1} first")]
    #[n(4)]
    RuleInUse(#[n(0)] NetworkRuleName, #[n(1)] PolicyName),
    /// The compiled policy would replace one of the caller's own.
    #[error(
        "caller {0} already has its own policy named {1} in that instance; delete it, or choose \
         another name"
    )]
    #[n(5)]
    OwnPolicy(#[n(0)] CallerName, #[n(1)] PolicyName),
    /// A compiled policy cannot be changed directly.
    #[error(
        "policy {1} of {0} belongs to an access point; change it with `twinkeep access-point \
         update-policy`, or detach it with `access-point update`"
    )]
    #[n(6)]
    Managed(#[n(0)] CallerName, #[n(1)] PolicyName),
}
