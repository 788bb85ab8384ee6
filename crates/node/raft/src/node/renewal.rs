//! Renews this node's freshness lease, and returns it at a clean stop.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};
use twinkeep_peer_proto::v1 as pb;
use twinkeep_peer_proto::v1::return_lease_response::Result as Reply;

use super::{Reader, Round, Shared};
use crate::freshness::{Freshness, Moment, ROUNDS};
use crate::observe::observe;
use crate::returned_leases::Receipt;
use crate::transport::Purpose;

/// Pause before a failed renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Pause before a failed return is retried, which usually means that leadership is moving.
const RETURN_RETRY_PAUSE: Duration = Duration::from_millis(10);

impl Shared {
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
                sleep(RETRY_PAUSE).await;
            } else if reader == Reader::Lease {
                self.fresh.extend(sent);
                sleep_until(asked + length / ROUNDS).await;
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
        // Record this before the round starts: whatever index it yields, the sender's lease runs
        // from an earlier moment.
        self.granted.note(node);
        if reader == Reader::Other {
            return self.read_index_here(round).await;
        }
        let term = self.led_term()?;
        if !self.links.returned_leases.note_request(term, node) {
            return None;
        }
        let index = self.read_index_here(round).await?;
        // A later term has no record of this request.
        (self.led_term() == Some(term)).then_some(index)
    }

    /// Ends this node's lease permanently, and returns whether the leader has recorded that.
    pub(super) async fn return_lease(&self) -> bool {
        self.fresh.give_up();
        let attempts = async {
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
