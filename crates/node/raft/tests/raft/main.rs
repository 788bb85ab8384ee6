//! Whole nodes on one thread, with real logs and states on disk, and real TLS.
//!
//! Cluster tests run on a paused clock (`start_paused`), so their durations are virtual time and do
//! not depend on the machine's speed. [`network`] and [`disk`] keep that clock from running ahead
//! of sockets and threads.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod catch_up;
mod disk;
mod network;
mod slow_disk;
mod support;

mod durability;
mod erasure;
mod failover;
mod forgery;
mod freshness;
mod leadership;
mod membership;
mod peer_confirmation;
mod rollback;
mod root_rotation;
mod snapshots;
mod suite;
mod witness;
mod zones;
