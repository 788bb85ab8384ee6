//! The protocol's decisions that need no I/O, exported for the model checker in `model/`.

pub use twinkeep_peer_proto::v1::LeaseTicket;

pub use crate::boot::{
    Acknowledged, DiskState, Floor, PeerConfirmation, Start, Verdict, compute_floor,
};
pub use crate::freshness::{Lease as FreshnessLease, Moment, latest_expiry};
pub use crate::lease::{Grant, Grants, LastResponse};
pub use crate::membership::{Rule, Step, next_step, target_of, toward};
pub use crate::returned_leases::{Receipt, ReturnList};
pub use crate::watermark::{Usable, Watermark};
pub use crate::zones::{
    DurabilityStatus, Progress, View, Voter, complete_zones, evaluate_durability,
};
