//! The phases of the boot handshake, and what a node refuses in each.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::watch;
use twinkeep_core::control::{Guarantee, is_off};

use super::disk_state::{Acknowledged, DiskState, Start};
use super::floor::Floor;
use super::ledger::{Ledger, StaleStarts};
use crate::log_store::LogStore;
use crate::types::{LogId, TypeConfig, Vote};

/// How far a node has come in the boot handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Too few peers have responded.
    Waiting,
    /// The node participates, but enforces a floor that its own disk has not reached yet.
    CatchingUp(Floor),
    /// The node participates under Raft's own rules.
    Full,
    /// The node's disk was rolled back, and it will never participate.
    Refused(RolledBack),
}

impl Phase {
    fn is_participating(&self) -> bool {
        matches!(self, Self::Full | Self::CatchingUp(_))
    }

    fn is_refused(&self) -> bool {
        matches!(self, Self::Refused(_))
    }
}

/// Why a node must stop participating: its disk is an older copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolledBack {
    pub(super) node: u64,
    pub(super) disk_state: DiskState,
    pub(super) held: DiskState,
    /// The peer that remembers `held`.
    pub(super) reported_by: u64,
}

impl fmt::Display for RolledBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, disk_state, held, reported_by } = self;
        write!(
            f,
            "the disk of node {node} is an older copy: it holds {disk_state}, and node \
             {reported_by} remembers that node {node} acknowledged {held}; put the newest disk \
             back, or run `twinkeep heal` on this machine, which replaces node {node} with what \
             its peers have"
        )
    }
}

/// This node has not finished its boot handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node has just started and is not voting yet")]
pub(crate) struct NotParticipating;

/// The state of this node's boot handshake.
pub(crate) struct Boot {
    pub(crate) ledger: Ledger,
    pub(super) log: LogStore,
    phase: watch::Sender<Phase>,
    /// Whether an operator has waived peer confirmation.
    manual_override: AtomicBool,
    /// Read for every call, so it is outside the phase's lock. Written only under that lock.
    is_disk_confirmed: AtomicBool,
}

impl Boot {
    pub(crate) fn new(ledger: Ledger, log: LogStore) -> Arc<Self> {
        let phase = watch::Sender::new(Phase::Waiting);
        let (manual_override, is_disk_confirmed) = Default::default();
        Arc::new(Self { ledger, log, phase, manual_override, is_disk_confirmed })
    }

    /// Lets this node participate without peer confirmation ([`super::peer_confirmation`]) and
    /// serve from its disk, until it restarts.
    pub(crate) fn manual_override(&self) {
        self.manual_override.store(true, Ordering::SeqCst);
        self.confirm_disk();
    }

    /// Marks this node's disk as confirmed to be its newest, unless the node was already refused.
    pub(super) fn confirm_disk(&self) {
        let phase = self.phase.borrow();
        self.is_disk_confirmed.store(!phase.is_refused(), Ordering::SeqCst);
    }

    pub(crate) fn is_disk_confirmed(&self) -> bool {
        self.is_disk_confirmed.load(Ordering::SeqCst) || is_off(Guarantee::DiskConfirmation)
    }

    pub(super) fn has_manual_override(&self) -> bool {
        self.manual_override.load(Ordering::SeqCst)
    }

    /// Merges the starts that a peer knows.
    pub(crate) fn note_starts(&self, theirs: &BTreeMap<u64, Start>) {
        for (node, start) in theirs {
            self.ledger.note_start(*node, *start);
        }
        // A peer knows a start of this node with a higher number: the clock went back between the
        // two starts. Read the end of the log again, since this node may already have acknowledged
        // entries.
        let own = theirs.get(&self.ledger.me()).map_or(0, |start| start.number);
        if own > self.ledger.own().number {
            self.ledger.rise_above(own, || self.log.disk_state());
        }
    }

    /// Merges the starts that the sender of a message knows, and checks that it knows all of ours.
    ///
    /// # Errors
    /// [`StaleStarts`] if the sender lacks one.
    pub(crate) fn compare(&self, theirs: &BTreeMap<u64, Start>) -> Result<(), StaleStarts> {
        self.note_starts(theirs);
        self.ledger.compare(theirs)
    }

    /// Returns this node's current disk state.
    pub(crate) fn disk_state(&self) -> io::Result<DiskState> {
        self.log.disk_state()
    }

    /// Returns the last entry that this node knows to be committed, unless it has followed another
    /// node since its own leadership `vote`: entries that a later leader committed may have
    /// replaced those that this leadership sent.
    pub(crate) fn committed_under(&self, vote: &Vote) -> Option<LogId> {
        // Read in this order: a node that follows another leader saves the new vote before it saves
        // that leader's commit index.
        let committed = self.log.committed();
        let newest = self.log.vote().ok().flatten()?;
        committed.filter(|_| newest.leader_id == vote.leader_id)
    }

    /// Returns what each node, including this one, has acknowledged under the leadership `vote`.
    pub(crate) fn acknowledged_under(&self, vote: &Vote) -> Vec<(u64, Acknowledged)> {
        let own = self.ledger.own().number;
        if let Some(committed) = self.log.committed_and_synced() {
            // If the ledger rejects this acknowledgement, peers need not learn of it either.
            let _ = self.ledger.count(self.ledger.me(), own, vote, Some(Some(committed)));
        }
        self.ledger.counted_under(vote)
    }

    /// Enters a phase, unless it is the current one or this node is refused. Returns whether the
    /// phase changed.
    pub(super) fn enter(&self, phase: Phase) -> bool {
        self.phase.send_if_modified(|now| {
            // A refusal is permanent.
            let moves = *now != phase && !now.is_refused();
            if moves {
                self.is_disk_confirmed.store(phase.is_participating(), Ordering::SeqCst);
                *now = phase;
            }
            moves
        })
    }

    /// Refuses this node permanently.
    pub(crate) fn refuse(&self, held: DiskState, reported_by: u64) {
        let (node, disk_state) = (self.ledger.me(), self.ledger.own().disk_state);
        self.enter(Phase::Refused(RolledBack { node, disk_state, held, reported_by }));
    }

    /// Waits until this node is refused, and returns the reason.
    pub(crate) async fn refused(&self) -> RolledBack {
        let mut phase = self.phase.subscribe();
        loop {
            if let Phase::Refused(why) = &*phase.borrow_and_update() {
                return why.clone();
            }
            // The sender lives as long as `self`.
            if phase.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether this node votes and acknowledges entries, fully or subject to a floor.
    pub(crate) fn is_participating(&self) -> bool {
        self.phase.borrow().is_participating()
    }

    /// Returns whether this node participates while its disk has not reached the floor.
    pub(super) fn is_catching_up(&self) -> bool {
        matches!(&*self.phase.borrow(), Phase::CatchingUp(_))
    }

    /// Returns whether this node may campaign in an election.
    pub(crate) fn may_campaign(&self) -> bool {
        match &*self.phase.borrow() {
            Phase::Full => true,
            Phase::CatchingUp(floor) => {
                self.log.disk_state().is_ok_and(|disk_state| floor.is_log_reached_by(&disk_state))
            }
            Phase::Waiting | Phase::Refused(_) => false,
        }
    }

    /// Checks a leader against the floor. Returns the floor's vote if the leader is below it and
    /// must not be followed.
    ///
    /// # Errors
    /// [`NotParticipating`] while this node does not participate.
    pub(crate) fn check_leader(&self, vote: &Vote) -> Result<Option<Vote>, NotParticipating> {
        match &*self.phase.borrow() {
            Phase::Full => Ok(None),
            Phase::CatchingUp(floor) => Ok(floor.vote_above(vote)),
            Phase::Waiting | Phase::Refused(_) => Err(NotParticipating),
        }
    }

    /// Checks a candidate against the floor. Returns the rejection to send if the candidate is
    /// below it.
    ///
    /// # Errors
    /// [`NotParticipating`] while this node does not participate.
    pub(crate) fn check_candidate(
        &self,
        asked: &VoteRequest<TypeConfig>,
    ) -> Result<Option<VoteResponse<TypeConfig>>, NotParticipating> {
        match &*self.phase.borrow() {
            Phase::Full => Ok(None),
            Phase::CatchingUp(floor) => {
                let own = self.log.vote().ok().flatten();
                let own = own.unwrap_or_else(|| Vote::new(0, self.ledger.me()));
                Ok(below(floor, own, asked))
            }
            Phase::Waiting | Phase::Refused(_) => Err(NotParticipating),
        }
    }
}

/// Builds the rejection for a candidate below the floor. The candidate sees a greater log or vote,
/// as it would from any voter that has one.
fn below(
    floor: &Floor,
    own: Vote,
    asked: &VoteRequest<TypeConfig>,
) -> Option<VoteResponse<TypeConfig>> {
    let greater = floor.vote_above(&asked.vote);
    let is_below = floor.refuses_candidate(&asked.vote, asked.last_log_id);
    is_below.then(|| VoteResponse::new(greater.unwrap_or(own), floor.last, false))
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorage;
    use tempfile::TempDir;
    use twinkeep_core::id::{ClusterId, NodeId};
    use twinkeep_storage::{Identity, LogDb, StateDb};

    use super::*;
    use crate::boot::disk_state::tests::disk_state;

    /// Entries that a later leader committed may have replaced those that this node sent as leader.
    #[tokio::test]
    async fn deposed_leadership_reports_no_commit_index() {
        let folder = TempDir::new().unwrap();
        let identity = Identity { cluster: ClusterId::from_bytes([1; 16]), node: NodeId::FIRST };
        let log = LogDb::open(&folder.path().join("log"), identity).unwrap();
        let state = StateDb::open(&folder.path().join("state"), identity).unwrap();
        let mut log = LogStore::new(Arc::new(log), Arc::new(state));
        let start = Start { number: 1, disk_state: log.disk_state().unwrap() };
        let boot = Boot::new(Ledger::new(1, start, None), log.clone());

        let (led, committed) = (Vote::new_committed(5, 1), disk_state(4, Some((4, 20))).last);
        log.save_vote(&Vote::new(5, 1)).await.unwrap();
        log.save_committed(committed).await.unwrap();
        assert_eq!(boot.committed_under(&led), committed);
        log.save_vote(&Vote::new(6, 2)).await.unwrap();
        log.save_committed(disk_state(6, Some((6, 21))).last).await.unwrap();
        assert_eq!(boot.committed_under(&led), None);
    }

    fn asked(term: u64, index: u64) -> VoteRequest<TypeConfig> {
        VoteRequest::new(Vote::new(term, 3), disk_state(1, Some((1, index))).last)
    }

    #[test]
    fn candidates_below_the_floor_see_a_greater_log_or_vote() {
        let DiskState { vote, last } = disk_state(4, Some((1, 20)));
        let floor = Floor { vote, last };
        let own = Vote::new(2, 1);
        assert_eq!(below(&floor, own, &asked(5, 20)), None);
        let shorter = below(&floor, own, &asked(5, 19)).unwrap();
        assert!(!shorter.vote_granted && shorter.last_log_id == last && shorter.vote == own);
        let older = below(&floor, own, &asked(3, 20)).unwrap();
        assert!(!older.vote_granted && Some(older.vote.leader_id) == vote);
    }
}
