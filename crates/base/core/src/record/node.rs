//! Nodes and admissions. Peer connections and membership entries are accepted only for recorded
//! nodes, and only signed commands write these records, so a witness that is the leader cannot
//! invent a member.

use crate::clock::UnixMs;
use crate::id::{Incarnation, NodeId, Revision};
use crate::name::ZoneName;
use crate::name::host::HostName;
use crate::record::impl_record;
use crate::record::placement::{NodeRole, Placement, Standing};

/// A node. Row: node id, u64 big-endian. Removed nodes stay, so that no id is given twice.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NodeRecord {
    /// The node's id.
    #[n(0)]
    pub id: NodeId,
    /// What it does.
    #[n(1)]
    pub role: NodeRole,
    /// How it counts.
    #[n(2)]
    pub standing: Standing,
    /// Its location and addresses.
    #[n(3)]
    pub placement: Placement,
    /// SHA-256 of its certificate's public key (SPKI DER).
    #[cbor(n(4), with = "minicbor::bytes")]
    pub spki_sha256: [u8; 32],
    /// The incarnation that its certificate names.
    #[n(5)]
    pub incarnation: Incarnation,
    /// Counts changes of this record.
    #[n(6)]
    pub revision: Revision,
    /// When the node was removed, by the later of the replicated clock and the remover's clock.
    /// `None` for members, for nodes that had stopped when a recovery removed them, and for
    /// removals from before this field existed.
    #[n(7)]
    pub removed_ms: Option<UnixMs>,
    /// The host name that peers resolve when the node does not respond at its peer address.
    #[n(8)]
    pub peer_host: Option<HostName>,
}

impl_record!(NodeRecord in Nodes, id: NodeId => [&id.get().to_be_bytes()]);

/// A node that may join until `expires_ms`. Row: SHA-256 of its public key.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Admission {
    /// SHA-256 of the joiner's public key (SPKI DER).
    #[cbor(n(0), with = "minicbor::bytes")]
    pub spki_sha256: [u8; 32],
    /// The id that it will have.
    #[n(1)]
    pub node: NodeId,
    /// What it will do.
    #[n(2)]
    pub role: NodeRole,
    /// The zone that the node must be in.
    #[n(3)]
    pub zone: ZoneName,
    /// When the admission expires, by the replicated clock.
    #[n(4)]
    pub expires_ms: UnixMs,
}

impl Admission {
    /// The longest validity of an admission, in milliseconds: ten minutes.
    pub const TTL_MAX_MS: u64 = 10 * 60 * 1000;
    /// Most admissions that are open at one time.
    pub const OPEN_MAX: usize = 64;
}

impl_record!(Admission in Admissions, spki_sha256: [u8; 32] => [spki_sha256]);
