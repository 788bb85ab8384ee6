//! A node's on-disk storage: the Raft log, the replicated state, and snapshots of the state.
//!
//! | part         | holds                                         | durability                    |
//! |--------------|-----------------------------------------------|-------------------------------|
//! | [`log`]      | votes, entries, commit and purge markers      | synced before acknowledgement |
//! | [`state`]    | one table per [`twinkeep_core::state::Table`] | log replay; snapshots flush   |
//! | [`snapshot`] | state checkpoints with a signed manifest      | synced before final rename    |
//!
//! The log and the state are separate RocksDB databases. In a shared database, a busy state would
//! delay the log's syncs, and a corrupt block of the state would also lose the vote.
//!
//! Both use [`engine`], which is RocksDB in production.
//!
//! The crate does not depend on a consensus library. It treats votes, entries and the last-applied
//! metadata as opaque bytes, and interprets only their indexes. Every record has a format byte and
//! a checksum ([`record`]). A database of another cluster or node is rejected with an error that
//! names its owner ([`identity`]).
//!
//! A failed write or sync is fatal: the database accepts no further writes and the process must
//! exit. The page cache's contents are unknown after a failed sync, and a second sync may succeed
//! without having written them (Rebello et al., "Can Applications Recover from fsync Failures?",
//! USENIX ATC 2020).

pub mod engine;
pub mod identity;
pub mod log;
pub mod metrics;
pub mod record;
pub mod snapshot;
pub mod state;

mod disk;
mod options;
mod recent;

pub use identity::Identity;
pub use log::{LogDb, Note};
pub use recent::Syncs;
pub use snapshot::SnapshotStore;
pub use state::StateDb;
