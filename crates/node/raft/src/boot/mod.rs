//! The boot handshake: protects Raft against a node that restarts from an old copy of its disk.
//!
//! Raft assumes that disks forget nothing. A disk that was rolled back, by a copy or a restored
//! machine image, breaks Raft silently: the node votes twice in one term, and the leader keeps
//! counting replicas that no longer exist. openraft does not detect this. The rules are:
//!
//! - A starting node grants no votes, acknowledges no entries and does not campaign until an
//!   election lease has passed and enough peers have responded with their own *disk state*, the
//!   last vote and last log id ([`handshake`]). Every committed entry is on enough of those disks,
//!   so the responses bound what this node may have forgotten ([`floor`]). Until its log reaches
//!   that *floor*, the node refuses candidates whose log ends below it, and votes and leaders below
//!   the floor's vote.
//! - Each *start* (one run of a node's process) has a number that is greater than those of the
//!   node's earlier starts. Raft messages carry the newest starts that their sender knows. A
//!   receiver that knows a newer one neither acknowledges nor votes, and responses from an earlier
//!   start are not counted ([`ledger`]).
//! - Heartbeats carry what each node has acknowledged, and peers persist that. A node whose disk
//!   state is behind what any peer remembers is refused permanently and must join as a new node. A
//!   leader that counted the lost acknowledgements is *halted*: it counts no more responses and
//!   transfers leadership.
//! - An old disk also shows keys as enabled that were disabled later. So a node serves no caller
//!   until its disk is *confirmed*: by those responses, by one participating data node that
//!   remembers nothing newer, or by an operator (ADR 22).
//! - If the cluster was recovered without a lost zone, that zone must not return and resume the old
//!   incarnation. So a starting node also needs confirmation from peers that would know of a
//!   recovery ([`peer_confirmation`]).
//! - The log that a node waits for can disappear again, with the peer that reported it. After some
//!   seconds without a leader, the nodes repeat the handshake as if they had restarted. Entries
//!   that exist only on nodes that are down for that long count as lost.
//!
//! Two cases cannot be detected: a rollback of all disks that remember the acknowledgement, and a
//! rollback by less than one heartbeat while every node that counted the acknowledgement is lost.
//! The second case is why the zone gate waits for two voters outside the leader's zone.

mod disk_state;
mod floor;
mod handshake;
mod ledger;
mod peer_confirmation;
mod phase;

pub use disk_state::{Acknowledged, DiskState, Start};
pub use floor::{Floor, Verdict, compute_floor};
pub(crate) use ledger::{Ledger, NODES_MAX, RejectedResponse, StaleStarts};
pub use peer_confirmation::PeerConfirmation;
pub use phase::RolledBack;
pub(crate) use phase::{Boot, NotParticipating};
