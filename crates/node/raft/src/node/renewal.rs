//! Renews this node's freshness lease, and returns it at a clean stop. Also has the operator's
//! override for a lost quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::return_lease_response::Result as Reply;
use twinkeep_storage::Note;

use super::{Node, Reader, Round, Shared};
use crate::freshness::{Freshness, Moment, ROUNDS, Stamp};
use crate::observe::observe;
use crate::returned_leases::Receipt;
use crate::transport::Purpose;

/// Pause before a failed renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Pause before a failed return is retried, which usually means that leadership is moving.
const RETURN_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How long a voter has to respond before an operator may declare it lost.
const LOST_AFTER: Duration = Duration::from_secs(2);

/// Why a node must not keep serving without a lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumNotLost {
    /// The node has a lease.
    #[error("this node has heard from a leader within its freshness lease, and serves all keys")]
    Fresh,
    /// These voters respond, counting this node.
    #[error("a majority of the voters responds (nodes {0:?}), so the quorum is not lost")]
    Majority(Vec<u64>),
    /// A voter is running, and does not count this node as a peer.
    #[error(
        "node {0} is running and refuses this node, which may have been removed or left behind by \
         a recovery; send callers to the other nodes"
    )]
    Refused(u64),
    /// This node lost its leader before a running data node did.
    #[error(
        "this node was cut off earlier than node {0}, and may lack revocations that node {0} has; \
         run this command on that node, and send callers there"
    )]
    Behind(u64),
    /// A voter that seems lost is running.
    #[error(
        "node {witness} still hears from node {leader}, which leads; this node is only cut off, so \
         send callers to the other nodes"
    )]
    Leader {
        /// The voter that responded.
        witness: u64,
        /// Its leader, which did not.
        leader: u64,
    },
}

impl Node {
    /// Asks every voter, and returns those that do not respond.
    ///
    /// # Errors
    /// [`QuorumNotLost`] if revocations may succeed without this node.
    pub async fn lost_voters(&self) -> Result<Vec<u64>, QuorumNotLost> {
        self.shared.lost_voters().await
    }

    /// Lets this node use keys beyond their grace period for `time`, or until it reaches a leader.
    /// The operator asserts that the [`Self::lost_voters`] are down.
    pub fn keep_serving(&self, time: Duration) {
        self.shared.fresh.keep_serving(time, &*self.shared.clock);
    }

    /// Returns how long [`Self::keep_serving`] still applies; zero if it does not.
    #[must_use]
    pub fn keep_serving_left(&self) -> Duration {
        self.shared.fresh.keep_serving_left(&*self.shared.clock)
    }
}

impl Shared {
    async fn lost_voters(&self) -> Result<Vec<u64>, QuorumNotLost> {
        let (me, records) = (self.me.node.get(), self.roster.records());
        let voters = records.keys().copied().filter(|node| self.roster.is_voter(*node));
        let age_ms = self.state_age_ms();
        let asked = voters.map(|node| async move {
            let hello = if node == me { Some(Default::default()) } else { self.ask(node).await? };
            Ok::<_, QuorumNotLost>((node, hello))
        });
        let (mut running, mut lost) = (BTreeMap::new(), Vec::new());
        for (node, hello) in try_join_all(asked).await? {
            match hello {
                Some(hello) => _ = running.insert(node, hello),
                None => lost.push(node),
            }
        }
        let length = self.replication.freshness_lease();
        if self.fresh.freshness(length, &*self.clock) == Freshness::Fresh {
            return Err(QuorumNotLost::Fresh);
        }
        // A voter whose disk hangs can neither vote nor store an entry.
        let works = |hello: &pb::HelloResponse| !hello.health.as_ref().is_some_and(|h| h.disk_hung);
        let working = running.iter().filter(|(_, hello)| works(hello)).map(|(node, _)| *node);
        let working = Vec::from_iter(working);
        if 2 * working.len() > running.len() + lost.len() {
            return Err(QuorumNotLost::Majority(working));
        }
        for (&witness, &pb::HelloResponse { leader, .. }) in &running {
            // A leader that has lost its quorum keeps its role.
            if leader != 0 && !running.contains_key(&leader) {
                return Err(QuorumNotLost::Leader { witness, leader });
            }
        }
        // Nodes that lost the leader together differ only by entries in flight. No revocation among
        // those has succeeded, because it would have waited for this node's lease.
        let applied = *self.applied.borrow();
        let is_ahead = |hello: &pb::HelloResponse| {
            let lead_ms = age_ms.zip(hello.state_age_ms).map(|(own, its)| own.saturating_sub(its));
            hello.applied_index > applied
                && lead_ms.is_none_or(|ms| Duration::from_millis(ms) > length / 2)
        };
        match running.iter().find(|(node, hello)| self.roster.is_data(**node) && is_ahead(hello)) {
            Some((&node, _)) => Err(QuorumNotLost::Behind(node)),
            None => Ok(lost),
        }
    }

    /// Returns the time since this node's last lease began, if it knows that.
    pub(crate) fn state_age_ms(&self) -> Option<u64> {
        match self.fresh.freshness(Duration::ZERO, &*self.clock) {
            Freshness::Fresh => Some(0),
            Freshness::Stale { age } => age.and_then(|age| age.as_millis().try_into().ok()),
        }
    }

    /// Returns a peer's state; `None` if the peer does not respond.
    async fn ask(&self, node: u64) -> Result<Option<pb::HelloResponse>, QuorumNotLost> {
        let peer = self.peer(node);
        let Ok((mut client, header)) = peer.client(Purpose::Votes) else { return Ok(None) };
        let request = pb::HelloRequest { header: Some(header), ..Default::default() };
        let Ok(response) = timeout(LOST_AFTER, client.hello(request)).await else {
            return Ok(None);
        };
        match response.map_err(|status| status.code()) {
            Ok(response) => Ok(Some(response.into_inner())),
            // A failed connection gives these codes.
            Err(
                Code::Unavailable
                | Code::Unknown
                | Code::Internal
                | Code::Cancelled
                | Code::DeadlineExceeded,
            ) if timeout(LOST_AFTER, peer.is_refused_in_handshake()).await != Ok(true) => Ok(None),
            Err(_) => Err(QuorumNotLost::Refused(node)),
        }
    }

    /// Renews this node's freshness lease for as long as Raft runs, or until the lease is returned.
    pub(super) async fn renew_freshness_lease(self: Arc<Self>) {
        // A lease request makes revocations wait for this node, so it first catches up without one.
        let mut reader = Reader::Other;
        while observe(&self.raft, |metrics| metrics.running_state.is_ok())
            && !self.fresh.is_given_up()
        {
            let length = self.replication.freshness_lease();
            let asked = Instant::now();
            let sent = Moment::now(&*self.clock);
            if !self.catch_up(reader, asked + length).await {
                // Each lease request restarts the wait for this node's grace periods.
                if self.fresh.freshness(length, &*self.clock) != Freshness::Fresh {
                    reader = Reader::Other;
                }
                sleep(RETRY_PAUSE).await;
            } else if reader == Reader::Lease {
                self.fresh.extend(sent);
                let _ =
                    timeout_at(asked + length / ROUNDS, self.fresh.found_expired.notified()).await;
            } else {
                reader = Reader::Lease;
            }
        }
    }

    /// Waits until this node has applied everything that was acknowledged before this call.
    async fn catch_up(&self, reader: Reader, deadline: Instant) -> bool {
        // Retry well within the lease if there is no response: the leader may be gone.
        let length = self.replication.freshness_lease();
        let patience = Instant::now() + length / ROUNDS;
        // Callers are waiting when the lease has expired, so ask for an immediate round.
        let round = match self.fresh.freshness(length, &*self.clock) {
            Freshness::Fresh => Round::Regular,
            Freshness::Stale { .. } => Round::Immediate,
        };
        let Ok(index) = self.read_index(reader, round, patience.min(deadline)).await else {
            return false;
        };
        // A quorum exists, so revocations can succeed again.
        if !self.fresh.keep_serving_left(&*self.clock).is_zero() {
            self.fresh.keep_serving(Duration::ZERO, &*self.clock);
            tracing::info!(
                "this node has reached a leader; the override to keep serving has ended"
            );
        }
        if matches!(self.fresh.freshness(length / 2, &*self.clock), Freshness::Fresh) {
            // Half of the lease is left, so wait for the entries to arrive normally. Requesting
            // them would cost a learner an extra message and sync.
            let mut applied = self.applied.clone();
            let come = applied.wait_for(|applied| *applied >= Some(index));
            let _ = timeout(length / ROUNDS / 2, come).await;
        }
        self.wait_applied(index, deadline).await.is_ok()
    }

    /// Determines a read index for a peer, if this node leads.
    pub(crate) async fn read_index_for(
        &self,
        node: u64,
        reader: Reader,
        round: Round,
    ) -> Option<u64> {
        if reader == Reader::Other {
            return self.read_index_here(round).await;
        }
        // Record this before the round starts: whatever index it yields, the sender's lease runs
        // from an earlier moment.
        let leader = self.leading()?;
        leader.freshness_leases.note(node);
        let term = leader.led.term;
        if !self.links.returned_leases.note_request(term, node) {
            return None;
        }
        let index = self.read_index_here(round).await?;
        // A later leadership has no record of this request.
        self.leading().is_some_and(|now| Arc::ptr_eq(&now, &leader)).then_some(index)
    }

    /// Ends this node's lease and grace periods, and returns whether the leader has recorded that.
    pub(super) async fn return_lease(&self) -> bool {
        self.fresh.give_up();
        let attempts = async {
            // The next start must find no stamp, since revocations stop waiting for this node.
            if !self.erase_stamp().await {
                return false;
            }
            // A leader that found no successor has no one to tell.
            while !self.leads() {
                if matches!(self.try_return().await, Ok(true)) {
                    return true;
                }
                sleep(RETURN_RETRY_PAUSE).await;
            }
            false
        };
        timeout(self.config.timing.failover, attempts).await == Ok(true)
    }

    /// Returns whether the erasure is on disk. Also saves the last watermark.
    async fn erase_stamp(&self) -> bool {
        // A full queue would block this thread.
        while !self.disk.has_room() {
            sleep(RETURN_RETRY_PAUSE).await;
        }
        let (done, synced) = oneshot::channel();
        let queued = {
            let _turn = self.fresh.persisting.lock();
            let mut notes = vec![(Note::Freshness, Bytes::from_static(Stamp::ERASED))];
            notes.extend(self.watermark_note().map(|note| (Note::Watermark, note)));
            // Notes wait for another change, whose sync they share. An empty list does not.
            let done = Box::new(move |result| drop(done.send(result)));
            let erased = self.disk.save_notes_then(notes, Box::new(drop));
            erased.and_then(|()| self.disk.save_notes_then(Vec::new(), done))
        };
        queued.is_ok() && matches!(synced.await, Ok(Ok(())))
    }

    /// Asks the leader for a ticket, and returns the lease with it.
    async fn try_return(&self) -> Result<bool, tonic::Status> {
        let leader = self.responsive_leader().filter(|leader| *leader != self.me.node.get());
        let client = leader.and_then(|leader| self.peer(leader).client(Purpose::Votes).ok());
        let Some((mut client, header)) = client else { return Ok(false) };
        let request = pb::ReturnLeaseRequest { header: Some(header.clone()), ticket: None };
        let response = client.return_lease(request).await?.into_inner();
        let Some(Reply::Ticket(ticket)) = response.result else { return Ok(false) };
        let request = pb::ReturnLeaseRequest { header: Some(header), ticket: Some(ticket) };
        let response = client.return_lease(request).await?.into_inner();
        Ok(matches!(response.result, Some(Reply::Returned(_))))
    }

    /// Handles a peer's attempt to return its lease; `None` if this node does not lead.
    pub(crate) fn accept_return(
        &self,
        node: u64,
        ticket: Option<pb::LeaseTicket>,
    ) -> Option<Receipt> {
        self.links.returned_leases.accept(self.led_term()?, node, ticket)
    }
}
