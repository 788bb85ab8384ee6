//! The ledger: the newest known start of every node, and what each node has acknowledged.
//!
//! The ledger decides which peer messages reach Raft:
//!
//! - A Raft message is processed only if its sender knows every start that this node knows.
//! - The receiver checks again, by [`Ledger::generation`], once the entries are on its disk: a node
//!   that announced a start in between was given the disk state from *before* the write.
//! - A response counts only if it comes from the start that this node knows, and the responder did
//!   not lose, at that start, anything that it is remembered to have acknowledged.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use twinkeep_core::control::{Guarantee, is_off};

use super::disk_state::{self, Acknowledged, DiskState, Start};
use crate::transport::starts_out;
use crate::types::{LeaderId, LogId, Vote};

/// Most nodes that a peer may list in one message. The list includes nodes that were removed since
/// all members were last stopped together, because a node that has not yet learned of a removal
/// would refuse messages that lack the removed node's start.
pub(crate) const NODES_MAX: usize = 4096;

/// How long a halted leader sends messages, and how long it then stays silent. The silence outlasts
/// the longest wait for an election, which is the witness's: four election leases, 1.2 s.
const HALTED_PHASE: Duration = Duration::from_secs(2);

/// Why a peer's response must not reach Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RejectedResponse {
    #[error("the response is from another start of node {0}")]
    OtherStart(u64),
    #[error("node {0} has lost what it acknowledged")]
    RolledBack(u64),
    #[error("this leadership is halted: it counted entries that node {0} has lost")]
    Halted(u64),
}

/// The sender of a message does not know a start that this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sender does not know every node start that is known here")]
pub(crate) struct StaleStarts;

/// The known starts and acknowledgements of all nodes.
pub(crate) struct Ledger {
    me: u64,
    inner: Mutex<Inner>,
    /// Incremented whenever a new start becomes known.
    generation: AtomicU64,
    /// The known starts, encoded for message headers.
    encoded_starts: ArcSwap<Bytes>,
    /// Notified when this node's leadership is halted.
    pub(crate) halted: Notify,
}

#[derive(Default)]
struct Inner {
    starts: BTreeMap<u64, Start>,
    remembered: BTreeMap<u64, Acknowledged>,
    /// Whether `remembered` has changed since it was last handed out to be persisted.
    is_unpersisted: bool,
    halted: Option<Halted>,
}

/// A leadership of this node that counted an acknowledgement which the voter has since lost. It
/// counts no further responses.
#[derive(Clone, Copy)]
struct Halted {
    leadership: LeaderId,
    lost: u64,
    since: Instant,
}

impl Inner {
    /// Returns whether a node's disk state at its newest start is behind what the node acknowledged
    /// during an earlier start.
    fn is_rolled_back(&self, node: u64) -> bool {
        let (Some(start), Some(known)) = (self.starts.get(&node), self.remembered.get(&node))
        else {
            return false;
        };
        known.is_lost_at(start)
    }

    fn halted_under(&self, vote: &Vote) -> Option<Halted> {
        self.halted.filter(|halted| halted.leadership == vote.leader_id)
    }

    fn remember(&mut self, node: u64, known: Acknowledged) {
        let held = self.remembered.get(&node);
        if held.is_none_or(|held| (known.held, known.start) > (held.held, held.start)) {
            self.remembered.insert(node, known);
            self.is_unpersisted = true;
        }
    }
}

impl Ledger {
    /// Creates a ledger from this node's start and the acknowledgements that an earlier start
    /// persisted.
    pub(crate) fn new(me: u64, own: Start, stored: Option<&[u8]>) -> Self {
        let remembered = stored.and_then(disk_state::decode).unwrap_or_default();
        let inner = Inner {
            starts: BTreeMap::from([(me, own)]),
            remembered: remembered.into_iter().collect(),
            ..Inner::default()
        };
        let encoded_starts = ArcSwap::from_pointee(starts_out(&inner.starts));
        let generation = AtomicU64::new(0);
        Self { me, inner: Mutex::new(inner), generation, encoded_starts, halted: Notify::new() }
    }

    pub(crate) fn me(&self) -> u64 {
        self.me
    }

    /// Returns the current start of this node.
    pub(crate) fn own(&self) -> Start {
        self.inner.lock().starts[&self.me]
    }

    /// Raises this node's start number above `number`, which a peer knows, as if the node had
    /// started with its current disk state. Does nothing if the disk cannot be read.
    pub(super) fn rise_above(
        &self,
        number: u64,
        disk_state: impl FnOnce() -> io::Result<DiskState>,
    ) {
        let mut inner = self.inner.lock();
        // Read the disk under the lock. Everything acknowledged under the old number is on disk by
        // now, and would otherwise appear lost.
        if inner.starts[&self.me].number <= number
            && let Ok(disk_state) = disk_state()
        {
            let own = Start { number: number.saturating_add(1), disk_state };
            self.insert(&mut inner, self.me, own);
        }
    }

    fn insert(&self, inner: &mut Inner, node: u64, start: Start) {
        inner.starts.insert(node, start);
        self.encoded_starts.store(Arc::new(starts_out(&inner.starts)));
        self.generation.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the known starts, encoded for message headers.
    pub(crate) fn encoded_starts(&self) -> Bytes {
        self.encoded_starts.load().as_ref().clone()
    }

    /// Returns a number that increases whenever a new start becomes known.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Records another node's start. If that node has lost an acknowledgement that a leadership of
    /// this node counted, the leadership is halted.
    pub(crate) fn note_start(&self, node: u64, start: Start) {
        let mut inner = self.inner.lock();
        let is_known = inner.starts.get(&node).is_some_and(|known| known.number >= start.number);
        if is_known || node == self.me {
            return;
        }
        self.insert(&mut inner, node, start);
        if !inner.is_rolled_back(node) || is_off(Guarantee::BootHandshake) {
            return;
        }
        let counted = inner.remembered.get(&node).and_then(|known| known.held.vote);
        tracing::error!(
            node,
            disk_state = %start.disk_state,
            "a node has started with less than it acknowledged"
        );
        if let Some(leadership) = counted.filter(|leader| leader.node_id == self.me) {
            inner.halted = Some(Halted { leadership, lost: node, since: Instant::now() });
            self.halted.notify_one();
        }
    }

    /// Merges the starts that the sender of a message knows, and checks that it knows all of ours.
    ///
    /// # Errors
    /// [`StaleStarts`] if the sender lacks one.
    pub(super) fn compare(&self, theirs: &BTreeMap<u64, Start>) -> Result<(), StaleStarts> {
        for (node, start) in theirs {
            self.note_start(*node, *start);
        }
        let inner = self.inner.lock();
        let knows = |node: &u64, start: &Start| {
            theirs.get(node).is_some_and(|theirs| theirs.number >= start.number)
        };
        let knows_all = inner.starts.iter().all(|(node, start)| knows(node, start));
        if knows_all || is_off(Guarantee::BootHandshake) { Ok(()) } else { Err(StaleStarts) }
    }

    /// Validates and records a peer's response to this node as leader or candidate. If the response
    /// acknowledges anything, `held` is the last entry that the peer's disk is known to hold.
    ///
    /// # Errors
    /// [`RejectedResponse`]: the response must not reach Raft.
    pub(crate) fn count(
        &self,
        node: u64,
        start: u64,
        vote: &Vote,
        held: Option<Option<LogId>>,
    ) -> Result<(), RejectedResponse> {
        if is_off(Guarantee::BootHandshake) {
            return Ok(());
        }
        let mut inner = self.inner.lock();
        if inner.starts.get(&node).map_or(0, |known| known.number) != start {
            return Err(RejectedResponse::OtherStart(node));
        }
        if let Some(halted) = inner.halted_under(vote) {
            return Err(RejectedResponse::Halted(halted.lost));
        }
        if inner.is_rolled_back(node) {
            return Err(RejectedResponse::RolledBack(node));
        }
        if let Some(last) = held {
            let held = DiskState { vote: Some(vote.leader_id), last };
            inner.remember(node, Acknowledged { start, held });
        }
        Ok(())
    }

    /// Checks whether a leadership of this node may send now. A halted leader alternates between
    /// sending and silence, for [`HALTED_PHASE`] each: its successor needs the rest of its log, but
    /// no other node campaigns while it hears the leader.
    ///
    /// # Errors
    /// [`RejectedResponse::Halted`] during the silence.
    pub(crate) fn check_may_send(&self, vote: &Vote) -> Result<(), RejectedResponse> {
        let halted = self.inner.lock().halted_under(vote);
        let is_silent = |halted: &Halted| {
            halted.since.elapsed().as_millis() / HALTED_PHASE.as_millis() % 2 == 1
        };
        halted.filter(is_silent).map_or(Ok(()), |halted| Err(RejectedResponse::Halted(halted.lost)))
    }

    /// Returns whether a leadership is halted.
    pub(crate) fn is_halted(&self, vote: &Vote) -> bool {
        self.inner.lock().halted_under(vote).is_some()
    }

    /// Returns whether a node has lost something that it acknowledged.
    pub(crate) fn is_rolled_back(&self, node: u64) -> bool {
        self.inner.lock().is_rolled_back(node)
    }

    /// Records the acknowledgements that a leader reports. Returns what this node acknowledged
    /// during an earlier start, if its disk lacked that at this start.
    pub(crate) fn remember(
        &self,
        reported: impl IntoIterator<Item = (u64, Acknowledged)>,
    ) -> Option<DiskState> {
        let mut inner = self.inner.lock();
        for (node, known) in reported.into_iter().take(NODES_MAX) {
            inner.remember(node, known);
        }
        let held = inner.remembered.get(&self.me).map(|known| known.held);
        held.filter(|_| inner.is_rolled_back(self.me) && !is_off(Guarantee::BootHandshake))
    }

    /// Returns what a node is remembered to have acknowledged.
    pub(crate) fn remembered(&self, node: u64) -> Option<Acknowledged> {
        self.inner.lock().remembered.get(&node).copied()
    }

    /// Returns each node's acknowledgement that was counted under the leadership `vote`.
    pub(crate) fn counted_under(&self, vote: &Vote) -> Vec<(u64, Acknowledged)> {
        let inner = self.inner.lock();
        let leadership = Some(vote.leader_id);
        let counted = inner.remembered.iter().filter(|(_, known)| known.held.vote == leadership);
        counted.map(|(node, known)| (*node, *known)).collect()
    }

    /// Returns the highest known start number of a node, or 0 if none is known.
    pub(crate) fn newest(&self, node: u64) -> u64 {
        self.inner.lock().starts.get(&node).map_or(0, |start| start.number)
    }

    /// Returns the encoded acknowledgements if they have changed since the last call.
    pub(crate) fn take_unpersisted(&self) -> Option<Bytes> {
        let mut inner = self.inner.lock();
        std::mem::take(&mut inner.is_unpersisted)
            .then(|| disk_state::encode(&inner.remembered).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::boot::disk_state::tests::disk_state;

    fn start(number: u64, index: u64) -> Start {
        Start { number, disk_state: disk_state(1, Some((1, index))) }
    }

    /// The ledger of node 1, which leads in term 1.
    fn leader() -> (Ledger, Vote) {
        let ledger = Ledger::new(1, start(10, 5), None);
        (ledger, Vote::new_committed(1, 1))
    }

    fn last(index: u64) -> Option<Option<LogId>> {
        Some(Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index)))
    }

    #[test]
    fn sender_that_lacks_a_known_start_is_refused() {
        let (ledger, _) = leader();
        let mut theirs = BTreeMap::from([(1, start(10, 5))]);
        ledger.compare(&theirs).unwrap();
        ledger.note_start(2, start(20, 7));
        assert_eq!(ledger.compare(&theirs), Err(StaleStarts));
        theirs.insert(2, start(19, 7));
        assert_eq!(ledger.compare(&theirs), Err(StaleStarts));
        theirs.insert(2, start(21, 7));
        let before = ledger.generation();
        ledger.compare(&theirs).unwrap();
        assert_eq!(ledger.newest(2), 21, "what the sender knows is taken over");
        assert!(ledger.generation() > before);
    }

    #[test]
    fn responses_from_another_start_do_not_count() {
        let (ledger, vote) = leader();
        assert_eq!(ledger.count(2, 20, &vote, last(7)), Err(RejectedResponse::OtherStart(2)));
        ledger.note_start(2, start(20, 7));
        ledger.count(2, 20, &vote, last(7)).unwrap();
        assert_eq!(ledger.count(2, 19, &vote, last(7)), Err(RejectedResponse::OtherStart(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn leadership_that_counted_lost_entries_is_halted() {
        let (ledger, vote) = leader();
        ledger.note_start(2, start(20, 7));
        ledger.note_start(3, start(30, 7));
        ledger.count(2, 20, &vote, last(9)).unwrap();
        ledger.note_start(2, start(21, 8));
        for may_send in [true, false, true] {
            assert!(ledger.is_halted(&vote));
            assert_eq!(ledger.check_may_send(&vote).is_ok(), may_send);
            tokio::time::advance(HALTED_PHASE).await;
        }
        assert_eq!(ledger.count(3, 30, &vote, last(9)), Err(RejectedResponse::Halted(2)));
        let next = Vote::new_committed(2, 1);
        ledger.count(3, 30, &next, last(9)).unwrap();
        assert_eq!(ledger.count(2, 21, &next, last(9)), Err(RejectedResponse::RolledBack(2)));
    }

    #[test]
    fn restart_with_all_that_was_acknowledged_changes_nothing() {
        let (ledger, vote) = leader();
        ledger.note_start(2, start(20, 7));
        ledger.count(2, 20, &vote, last(9)).unwrap();
        ledger.note_start(2, start(21, 9));
        assert!(!ledger.is_halted(&vote) && !ledger.is_rolled_back(2));
        ledger.count(2, 21, &vote, last(10)).unwrap();
        // A later start may show a shorter log under a later leader's vote.
        ledger.note_start(2, Start { number: 22, disk_state: disk_state(2, Some((1, 8))) });
        assert!(!ledger.is_rolled_back(2));
    }

    #[test]
    fn node_learns_from_a_leader_that_its_disk_was_rolled_back() {
        let ledger = Ledger::new(2, start(21, 8), None);
        let reported =
            |start, index| [(2, Acknowledged { start, held: disk_state(1, Some((1, index))) })];
        assert_eq!(ledger.remember(reported(20, 8)), None);
        assert_eq!(ledger.remember(reported(21, 12)), None, "own acknowledgement");
        let ledger = Ledger::new(2, start(21, 8), None);
        assert_eq!(ledger.remember(reported(20, 9)), Some(disk_state(1, Some((1, 9)))));
    }

    #[test]
    fn acknowledgements_survive_a_restart_and_are_persisted_once() {
        let (ledger, vote) = leader();
        ledger.note_start(2, start(20, 7));
        assert_eq!(ledger.take_unpersisted(), None);
        ledger.count(2, 20, &vote, last(9)).unwrap();
        let bytes = ledger.take_unpersisted().unwrap();
        assert_eq!(ledger.take_unpersisted(), None);
        let again = Ledger::new(1, start(11, 5), Some(&bytes));
        assert_eq!(again.remembered(2).unwrap().held, disk_state(1, Some((1, 9))));
        again.note_start(2, start(22, 8));
        assert!(again.is_rolled_back(2));
    }
}
