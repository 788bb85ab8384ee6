//! The signed approval that a change of the Raft membership needs (ADR 95).
//!
//! Raft's membership entries carry no signature, and take effect as soon as they are appended. So
//! the leader first commits an approval, and followers compare each membership entry with it.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::Revision;
use crate::record::impl_record;

/// The membership that a change leads to.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Target {
    /// The ids of the voters.
    #[n(0)]
    pub voters: BTreeSet<u64>,
    /// The initial peer address of each voter and learner.
    #[n(1)]
    pub nodes: BTreeMap<u64, String>,
}

/// Lets one leader, in one term, change the membership to a target.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct MembershipApproval {
    /// The leader's term.
    #[n(0)]
    pub term: u64,
    /// The leader's id.
    #[n(1)]
    pub leader: u64,
    /// The membership after the change.
    #[n(2)]
    pub target: Target,
}

/// The latest approval. A new cluster has no such record before its first change.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct MembershipRecord {
    /// `None` from the raise to cluster version 24 until the first approval. A change that began
    /// before the raise may finish during that time.
    #[n(0)]
    pub approval: Option<MembershipApproval>,
    /// Counts changes of this record.
    #[n(1)]
    pub revision: Revision,
}

impl_record!(MembershipRecord in Cluster, b"membership");
