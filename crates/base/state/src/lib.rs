//! The replicated state machine: every [`command`], and how each node [applies](apply) it.
//!
//! The same state and the same bytes give the same outcome on every node. The crate does no I/O,
//! reads no clock and generates no random numbers: time is the replicated clock, and key material
//! arrives sealed inside a command. [`recovery`] rewrites a state offline, after permanent quorum
//! loss or from a backup, and [`legacy`] opens the data of earlier releases.
//!
//! The records, and the changes that commands carry, are defined in [`twinkeep_core`]. Stored and
//! signed bytes must stay compatible: `tests/golden.rs` holds them for both crates.

pub mod apply;
pub mod arn_conditions;
pub mod command;
pub mod idempotency;
pub mod recovery;

pub use apply::{legacy, upgrade};
