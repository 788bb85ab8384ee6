//! Ids, records, commands and their deterministic application.
//!
//! This crate holds everything that all nodes must agree on. It does no I/O, reads no clock and
//! generates no random numbers: time is the replicated clock, and key material arrives sealed
//! inside a command. Only builds for negative controls, which are never shipped, read their
//! environment ([`control`]).
//!
//! Stored and signed bytes must stay compatible. Field numbers, table numbers and kinds are never
//! reused; `tests/golden.rs` holds the bytes.
//!
//! # Layers
//!
//! A module imports only from its own layer and from earlier ones, and never in a cycle.
//! `tests/apply/layers.rs` assigns each module to a layer and checks the imports.
//!
//! | layer | contents | examples |
//! |---|---|---|
//! | ids and names | validated values, the store's traits | [`id`], [`name`], [`key`], [`state`] |
//! | records | the main stored rows and their fields | [`record`] |
//! | features | a feature's own rows, changes and refusals | [`secret`], [`policy`], [`hsm`] |
//! | commands | the sums of all changes and of all refusals | [`command`], [`outcome`] |
//! | apply | checks and state transitions | [`rules`], [`apply`], [`recovery`] |
//!
//! A feature re-exports its types from lower layers, so other crates need only the feature's path.

pub mod access;
pub mod access_key;
pub mod access_point;
pub mod address;
pub mod admin_recovery;
pub mod admission;
pub mod apply;
mod approval;
pub mod approvals;
pub mod arn;
pub mod audit;
pub mod backup;
pub mod ca;
mod cbor;
mod checked_text;
mod cidr;
pub mod clock;
mod closed_set;
pub mod command;
pub mod control;
mod create;
pub mod credential;
pub mod external;
pub mod freshness;
pub mod hsm;
pub mod id;
pub mod idempotency;
pub mod instance;
pub mod key;
pub mod key_name;
pub mod leadership;
pub mod lifecycle;
pub mod list;
pub mod logging;
pub mod login;
pub mod machine;
pub mod membership;
pub mod mount;
pub mod name;
pub mod network;
pub mod outcome;
mod pattern;
pub mod policy;
pub mod rate_limit;
pub mod record;
pub mod recovery;
pub mod replication;
pub mod root;
pub mod rules;
pub mod secret;
mod signing;
pub mod state;
pub mod tag;
pub mod tenancy;
pub mod timing;
pub mod topology;
pub mod transit;
mod version;
mod xks;
