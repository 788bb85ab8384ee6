//! Checks and edits that span several features, and so can fail with any
//! [`Refusal`](crate::outcome::Refusal).
//!
//! They write no state. `twinkeep-state` runs them on every node, and a proposer may run them
//! first to refuse a call before it is replicated. Most are methods of the types that they check.

mod access_points;
mod addresses;
mod approvals;
mod buckets;
mod instances;
mod network;
pub mod numbering;
mod pods;
mod root;
mod rotation;
pub mod secrets;

pub use self::addresses::moved;
pub use self::addresses::reserved;
pub(crate) use self::approvals::check_approvals;
pub use self::buckets::{BucketOwner, check_overlap};
pub use self::pods::blocking_instances;
pub use self::pods::pod_ranges;
