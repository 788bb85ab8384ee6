//! One approval for several calls (ADR 98).

use std::collections::BTreeSet;

use crate::id::ApprovalId;
use crate::name::CallerName;
use crate::record::{Digest, impl_record};

/// One call of a plan.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Step {
    /// A keyed digest of the requester and the call, with placeholders for new ids.
    #[n(0)]
    pub digest: Digest,
    /// Whether the call creates a key or an instance.
    #[n(1)]
    pub creates: bool,
    /// Whether the call has been made.
    #[n(2)]
    pub is_used: bool,
    /// The id that the call has created, as text.
    #[n(3)]
    pub created: Option<String>,
}

/// A part of the cluster's configuration that calls change without naming it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The audit retention, and the whole cluster's audit delivery.
    Audit,
    /// The snapshot schedule.
    Backup,
    /// The CAs.
    Cas,
    /// The seal by an HSM.
    HsmSeal,
    /// The rate limits.
    RateLimits,
    /// The region's name.
    Region,
    /// The timing profile.
    TimingProfile,
}

impl Setting {
    /// Returns the text that stands for the setting in [`Plan::names`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Audit => "the audit settings",
            Self::Backup => "the snapshot schedule",
            Self::Cas => "the cas",
            Self::HsmSeal => "the hsm seal",
            Self::RateLimits => "the rate limits",
            Self::Region => "the region",
            Self::TimingProfile => "the timing profile",
        }
    }
}

/// The progress of a request for several calls. Row of the cluster table: `approval-plan/`, the
/// request's id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Plan {
    /// Its request.
    #[n(0)]
    pub id: ApprovalId,
    /// Its calls. They are numbered from 1.
    #[n(1)]
    pub steps: Vec<Step>,
    /// The ids, names and [`Setting`]s in its calls, in lower case. Another change to one of them
    /// voids it.
    #[n(2)]
    pub names: BTreeSet<String>,
    /// The callers that had a login role when it was proposed, or get one from it.
    #[n(3)]
    pub role_callers: BTreeSet<CallerName>,
}

impl Plan {
    /// The start of its row.
    pub const PREFIX: &'static [u8] = b"approval-plan/";
    /// The operation of its request.
    pub const OPERATION: &'static str = "ProposePlan";
    /// Most steps of a plan.
    pub const STEPS_MAX: usize = 512;
    /// The first hex digits of every placeholder.
    pub const PLACEHOLDER_START: &'static str = "ffffffffffffffffffffffffffff";

    /// Returns the id that stands for the key or instance that a step creates. `prefix` is that of
    /// its kind of id.
    #[must_use]
    pub fn placeholder(prefix: &str, step: usize) -> String {
        format!("{prefix}{}{step:04x}", Self::PLACEHOLDER_START)
    }

    /// Returns the steps with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (u16, &Step)> {
        (1..=u16::MAX).zip(&self.steps)
    }
}

impl_record!(Plan in Cluster, id: ApprovalId => [Self::PREFIX, id.as_bytes()]);
