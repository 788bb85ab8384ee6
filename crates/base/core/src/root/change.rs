//! The steps of a root key rotation, and their refusals. Numbers are stored and signed; they are
//! not reused.

use super::{Handover, RootLabel, Staged, Starter, Wrapped};
use crate::approval::Approval;
use crate::record::{ClusterRecord, CommandKey};

/// A step of a root key rotation.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum RootChange {
    /// Stores a new root key that is not in use yet.
    #[n(1)]
    Stage {
        /// The ceremony.
        #[n(0)]
        staged: Box<Staged>,
        /// The staged key that this one replaces, under the same order.
        #[n(1)]
        replaces: Option<CommandKey>,
    },
    /// Deletes the staged root key.
    #[n(2)]
    Cancel {
        /// The staged order's number.
        #[n(0)]
        number: u64,
        /// Who cancels.
        #[n(1)]
        by: Canceller,
    },
    /// Makes the staged root key, seals and operators the current ones.
    #[n(3)]
    Switch {
        /// Names the staged key.
        #[n(0)]
        handover: Handover,
        /// Signatures over [`super::RootOrder::confirmation`].
        #[n(1)]
        confirmations: Vec<Approval>,
    },
    /// Replaces records that are still under an earlier epoch's keys.
    #[n(4)]
    Rewrap {
        /// The records under the current keys, each at its stored revision.
        #[n(0)]
        records: Vec<Wrapped>,
        /// How many remain after these, by the leader's count.
        #[n(1)]
        left: u64,
    },
    /// Deletes the keys of earlier epochs. The proposer must have found no record that needs them.
    #[n(5)]
    Retire,
}

impl RootChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        let label = |key: &CommandKey| Some(RootLabel::of(key).to_string());
        match self {
            Self::Stage { staged, .. } => {
                ("stage a root key", label(&staged.handout.keys.command_key))
            }
            Self::Cancel { number, .. } => ("cancel a root key order", Some(number.to_string())),
            Self::Switch { handover, .. } => ("switch the root key", label(&handover.to)),
            Self::Rewrap { .. } => ("re-wrap records", None),
            Self::Retire => ("retire the old keys", None),
        }
    }
}

/// Who may cancel a ceremony.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Canceller {
    /// The caller, who must be the one that staged it.
    #[n(1)]
    Starter(#[n(0)] Starter),
    /// An approver's signature over [`super::RootOrder::cancellation`].
    #[n(2)]
    Approver(#[n(0)] Approval),
}

/// Why a step of a root key rotation changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum RootRefusal {
    /// The order does not describe the cluster as it is now.
    #[error(
        "the order was already used, or is for another cluster, incarnation, root key or set of \
         operators; write a new order in an empty directory"
    )]
    #[n(1)]
    Outdated,
    /// The order has expired, or would be valid for too long.
    #[error(
        "the order has expired, or expires more than 7 days from now; write a new order in an \
         empty directory"
    )]
    #[n(2)]
    Expired,
    /// The new operators or share holders are not valid.
    #[error(
        "the operators and the share holders each need up to {} people with unique names and \
         keys, and a threshold from 2 to their number; a person has the same name and key in both \
         groups, and a cluster with a passphrase seal has no share holders",
        ClusterRecord::OPERATORS_MAX
    )]
    #[n(3)]
    InvalidGroups,
    /// The order lists other nodes than the cluster has.
    #[error(
        "the cluster's nodes differ from those in the order; cancel the ceremony if it is staged, \
         and write a new order in an empty directory"
    )]
    #[n(4)]
    MembersChanged,
    /// A ceremony is staged.
    #[error(
        "a root key ceremony is in progress; see `twinkeep cluster root-key`, then finish it or \
         cancel it with `twinkeep cluster rotate-root DIR --cancel`"
    )]
    #[n(5)]
    InProgress,
    /// No ceremony is staged, or another one.
    #[error("this order or root key is not staged; see `twinkeep cluster root-key`")]
    #[n(6)]
    NotStaged,
    /// The caller may not take this step.
    #[error(
        "only the caller who staged the ceremony, with the same key, can restage or cancel it; an \
         approver can also cancel it with `twinkeep operator approve --cancel`. After a \
         compromise, the caller who stages it must use a certificate"
    )]
    #[n(7)]
    NotYours,
    /// A threshold is not met.
    #[error(
        "the switch needs confirmations from {holders} more share holders and {operators} more \
         operators; have them run `twinkeep operator confirm`"
    )]
    #[n(8)]
    TooFewConfirmations {
        /// How many more share holders must confirm.
        #[n(0)]
        holders: u8,
        /// How many more operators must confirm.
        #[n(1)]
        operators: u8,
    },
    /// The old keys are already retired.
    #[error("no records are being re-wrapped")]
    #[n(9)]
    NotRewrapping,
}
