//! Stateright models of the rules that Twinkeep adds to Raft.
//!
//! Each model supplies the nodes, the messages and the faults, and takes its decisions from
//! [`twinkeep_raft::decisions`]. An action whose precondition does not hold has no next state.
//! `docs/internals/model.md` lists the bounds and what is left out.
//!
//! The search runs in this library because test binaries are not optimized.

mod barrier;
mod boot;
mod gate;
mod log;
mod nodes;
mod peer_confirmation;
mod report;
mod sync_lease;
mod voters;
mod watermark;

pub use barrier::{Barrier, KeyPolicy};
pub use boot::{Boot, Outage};
pub use gate::Gate;
pub use nodes::{Node, Nodes, Zone};
pub use peer_confirmation::LostZone;
pub use report::Report;
pub use sync_lease::SyncLease;
pub use watermark::Watermark;

/// A rule that a negative control leaves out of a model. The first nine match the switches of
/// [`twinkeep_core::control`], which exist only in special builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// Responses wait for both zones.
    Gate,
    /// A new key is unusable until a watermark covers it.
    Marker,
    /// A sync lease ends when the leader expects it to.
    SyncLease,
    /// A node without a freshness lease refuses fail-closed keys.
    FreshnessLease,
    /// A new leader assumes that every node has just renewed its freshness lease.
    NewLeadersWait,
    /// A call reads its key again after it has checked the lease.
    SecondCheck,
    /// A restarted node serves only after a peer has confirmed its disk.
    DiskConfirmation,
    /// A restarted voter asks its peers what it may have forgotten.
    BootHandshake,
    /// A restarted voter must reach a peer that would know of a forced recovery.
    PeerConfirmation,
    /// A leader transfers leadership only after its sync leases have expired.
    TransferWait,
    /// Responses wait for a zone with a sync lease, even if it has no voter left.
    LeasedZone,
    /// A lease counts from a heartbeat that a majority has acknowledged.
    ConfirmedLeader,
    /// A zone gets a lease only if it has everything that this leader has acknowledged.
    CompleteZone,
    /// A zone gets a lease only if it has an entry of this leader.
    FirstEntry,
    /// A watermark counts only from a data node.
    WatermarkSender,
    /// A watermark counts only for entries that its sender has too.
    WatermarkLog,
    /// The witness's acknowledgement is no copy for a data zone.
    DataCopies,
    /// A voter acknowledges no heartbeat after a higher vote.
    VoteOrder,
    /// A node syncs its state before it confirms a revocation.
    BarrierSync,
    /// The return of a freshness lease must repeat a current ticket.
    ReturnTicket,
    /// A voter refuses a sender that has missed a restart.
    StartCheck,
    /// Voters change through a joint membership.
    JointMembership,
    /// Followers compare a membership with its signed approval.
    MembershipApproval,
}

/// States a precondition of an action.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Rounds a duration up to whole ticks.
fn ticks(time: std::time::Duration, tick: std::time::Duration) -> u32 {
    u32::try_from(time.as_nanos().div_ceil(tick.as_nanos())).expect("timers last a few ticks")
}
