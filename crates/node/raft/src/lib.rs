//! Consensus behind a narrow interface: openraft adapters, peer transport, membership, witness.
//!
//! Higher layers see only [`Node`]: they propose batches, wait for indexes to be applied, and read
//! the status. Below it, [`log_store`] and [`state_machine`] run openraft on `twinkeep-storage`,
//! [`transport`] connects nodes over mutual TLS, [`codec`] defines the bytes that are stored and
//! sent, and `witness` is the watchdog of the one voter that serves no clients.
//!
//! Invariants: a vote or an entry counts only once it is on disk; no message is trusted merely
//! because of its sender; a batch, a snapshot or a member counts only with the signature of a data
//! node. Log indexes count from 0, and times are [`std::time::Duration`]s.

mod address_book;
mod backlog;
mod blocking;
mod boot;
mod changes;
pub mod codec;
pub mod config;
mod confirmations;
pub mod decisions;
mod election;
mod epoch_purge;
mod eraser;
mod freshness;
mod lease;
pub mod log_store;
mod membership;
pub mod metrics;
mod node;
mod observe;
mod proposal_queue;
mod purge;
pub mod recovery;
mod replay;
mod replication;
mod resignation;
mod returned_leases;
mod roster;
mod signing;
mod snapshot;
mod snapshot_keeper;
pub mod state_machine;
mod stores;
pub mod timing;
mod trace;
pub mod transport;
pub mod types;
mod watermark;
mod witness;
mod zones;

pub use address_book::AddressBook;
pub use backlog::{Committed, is_change};
pub use boot::RolledBack;
pub use changes::Changes;
pub use config::Config;
pub use freshness::Freshness;
pub use lease::Lease;
pub use node::{
    BarrierError, Fatal, InitializeError, Laggard, Member, MembershipPending, Node, OpenError,
    Parts, PeerStatus, ProposeError, Proposed, QuorumNotLost, RaftRole, ReadError, Status,
    StillLeader, TakeSnapshotError,
};
pub use proposal_queue::{CommandResult, ProposalQueue, Proposer, QueueError, WAITING_MAX};
pub use replication::{Applied as AppliedReplication, Replication};
pub use roster::{Pin, Roster};
pub use signing::{CommandSigner, SignatureError};
pub use snapshot::{SnapshotData, UnusableSnapshot};
pub use stores::{Opened, Stores, StoresError};
pub use timing::Timing;
pub use transport::{NodeIdentity, TlsTransport, Transport};
pub use types::Contact;
