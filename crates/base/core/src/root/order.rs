//! The order to rotate the root key, and the bytes that people sign about it.
//!
//! Each message is the label `twinkeep-approval-v1`, 0x00, a kind, and CBOR:
//!
//! | kind | signature | CBOR |
//! |---:|---|---|
//! | 4 | a current operator's approval | the order |
//! | 5 | a new operator's or share holder's confirmation | an array of the order and [`NewKeys`] |
//! | 6 | an approver's cancellation | the order |

use crate::clock::{DAY_MS, UnixMs};
use crate::id::{ClusterId, Incarnation, NodeId};
use crate::name::CallerName;
use crate::record::{ClusterRecord, CommandKey, Digest, NodeRecord, Operator, Record, to_bytes};
use crate::signing::Purpose;
use crate::state::{Fault, Read};
use crate::topology::{NodeRole, Standing};

const KIND_ORDER: u8 = 4;
const KIND_CONFIRMATION: u8 = 5;
const KIND_CANCELLATION: u8 = 6;

/// People of whom a threshold must act together.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Group {
    /// How many are needed.
    #[n(0)]
    pub threshold: u8,
    /// Their names and public keys.
    #[n(1)]
    pub members: Vec<Operator>,
}

impl Group {
    /// Returns a cluster's current operators.
    #[must_use]
    pub fn operators_of(cluster: &ClusterRecord) -> Self {
        Self { threshold: cluster.approvals_min, members: cluster.operators.clone() }
    }

    /// Returns the member with a name.
    #[must_use]
    pub fn member(&self, name: &CallerName) -> Option<&Operator> {
        self.members.iter().find(|member| member.name == *name)
    }
}

/// A node that takes part in a ceremony.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Member {
    /// Its id.
    #[n(0)]
    pub node: NodeId,
    /// Its role. Only data nodes get the new root key.
    #[n(1)]
    pub role: NodeRole,
    /// SHA-256 of its public key (SPKI DER).
    #[cbor(n(2), with = "minicbor::bytes")]
    pub spki_sha256: [u8; 32],
}

impl Member {
    /// Reads all nodes that are not removed, ordered by id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn all(state: &(impl Read + ?Sized)) -> Result<Vec<Self>, Fault> {
        let nodes = NodeRecord::all(state)?.into_iter();
        Ok(nodes
            .filter(|node| node.standing != Standing::Removed)
            .map(|node| Self { node: node.id, role: node.role, spki_sha256: node.spki_sha256 })
            .collect())
    }
}

/// The only caller with a valid credential after a compromise.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NewAdmin {
    /// The name in the certificate.
    #[n(0)]
    pub caller: CallerName,
    /// SHA-256 of the public key (SPKI DER) that is certified.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub spki_sha256: [u8; 32],
}

/// What operators approve: a new root key, and who can recover it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct RootOrder {
    /// The cluster.
    #[n(0)]
    pub cluster: ClusterId,
    /// Its incarnation: a restore or recovery invalidates earlier orders.
    #[n(1)]
    pub incarnation: Incarnation,
    /// One more than the last order that was staged, so that a cancelled order cannot be reused.
    #[n(2)]
    pub number: u64,
    /// The command key that the rotation replaces.
    #[n(3)]
    pub from: CommandKey,
    /// The current operators, so that an offline approver sees the change.
    #[n(4)]
    pub approvers: Group,
    /// The operators after the switch, who hold the new recovery bundle.
    #[n(5)]
    pub operators: Group,
    /// The holders of the new unseal shares; `None` for a passphrase seal.
    #[n(6)]
    pub holders: Option<Group>,
    /// Whether an HSM also seals the new root key.
    #[n(7)]
    pub hsm_seal: bool,
    /// All nodes that are not removed.
    #[n(8)]
    pub members: Vec<Member>,
    /// When the order expires. The switch must happen before.
    #[n(9)]
    pub expires_ms: UnixMs,
    /// Set if the switch also replaces the CAs and revokes all credentials (ADR 64).
    #[n(10)]
    pub compromised: Option<NewAdmin>,
}

impl RootOrder {
    /// The longest validity of an order, in milliseconds.
    pub const TTL_MAX_MS: u64 = 7 * DAY_MS;

    /// Returns the bytes that a current operator signs to approve the order.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        signed_bytes(KIND_ORDER, self)
    }

    /// Returns the bytes that a new operator or share holder signs after storing their files.
    #[must_use]
    pub fn confirmation(&self, keys: &NewKeys) -> Vec<u8> {
        signed_bytes(KIND_CONFIRMATION, &(self, keys))
    }

    /// Returns the bytes that an approver signs to cancel the ceremony.
    #[must_use]
    pub fn cancellation(&self) -> Vec<u8> {
        signed_bytes(KIND_CANCELLATION, self)
    }

    /// Returns the new operator or share holder with a name.
    #[must_use]
    pub fn recipient(&self, name: &CallerName) -> Option<&Operator> {
        self.operators.member(name).or_else(|| self.holders.as_ref()?.member(name))
    }
}

/// The public values of a new root key, which each confirmation covers.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NewKeys {
    /// The command key of the new epoch.
    #[n(0)]
    pub command_key: CommandKey,
    /// The key that signs audit manifests after the switch (Ed25519).
    #[cbor(n(1), with = "minicbor::bytes")]
    pub audit_key: [u8; 32],
    /// The key that signs them before.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub former_audit_key: [u8; 32],
    /// SHA-256 of [`super::Files::to_bytes`].
    #[n(3)]
    pub files_sha256: Digest,
}

fn signed_bytes(kind: u8, value: &impl minicbor::Encode<()>) -> Vec<u8> {
    [Purpose::Approval.label().as_bytes(), &[0, kind], &to_bytes(value)].concat()
}
