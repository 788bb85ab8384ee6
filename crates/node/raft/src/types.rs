//! The types that openraft is configured with.
//!
//! One log entry carries the exact bytes of one signed batch, and its response has one outcome for
//! each command of the batch. Leader ids are `(term, node)` and totally ordered (openraft's
//! `leader_id_adv`), so that two candidates of one term do not block each other.

use std::fmt;

use bytes::Bytes;
use twinkeep_core::outcome::Outcome;

openraft::declare_raft_types!(
    /// The type configuration of the cluster's one Raft group.
    pub TypeConfig:
        D = SignedBytes,
        R = Vec<Outcome>,
        NodeId = u64,
        Node = Contact,
        Term = u64,
        LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>,
        Vote = openraft::impls::Vote<Self::LeaderId>,
        Payload = Payload,
        Entry = openraft::Entry<LeaderId, Self::Payload>,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// The leader that proposed an entry, ordered by term, then by node.
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
/// Identifies a log entry, ordered by leader, then by index.
pub type LogId = openraft::LogId<LeaderId>;
/// A vote, or with `committed` a leadership that a quorum granted.
pub type Vote = openraft::impls::Vote<LeaderId>;
/// The payload of a log entry: blank, a signed batch, or a membership.
pub type Payload = openraft::EntryPayload<SignedBytes, Membership>;
/// A log entry.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// Voter sets and all nodes, learners included.
pub type Membership = openraft::Membership<u64, Contact>;
/// A membership with the log id of its entry.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// What a snapshot covers.
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;

/// The exact bytes of one signed batch of commands, as the signer produced them.
///
/// The signature is over these bytes, so they are stored and sent verbatim and decoded only where
/// they are applied.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedBytes(pub Bytes);

impl fmt::Debug for SignedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SignedBytes({} bytes)", self.0.len())
    }
}

impl fmt::Display for SignedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A node's initial address, as stored in the membership.
///
/// A node that is still catching up has no node records yet and needs this address. Afterwards the
/// replicated node record takes precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// Host and port of the peer service, such as `127.0.1.1:7401`.
    pub address: String,
}

impl Contact {
    /// Longest address, in bytes: a DNS name of 253 and a port.
    pub const ADDRESS_LEN_MAX: usize = 260;

    /// Takes an address; it is resolved when the peer is dialled.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into() }
    }
}
