//! Grants sync leases while this node leads ([`crate::lease`]), and ends them before a transfer.

use tokio::time::{Instant, sleep_until};
use twinkeep_core::topology::{NodeRole, Standing};

use super::Shared;
use super::zone_gate::GateState;
use crate::lease::{Grant, LastResponse, Offer};
use crate::observe::{majority_acked_at, observe};
use crate::timing::SYNC_LEASE;
use crate::zones::Progress;

impl Shared {
    /// Returns the lease to send with the next message to a peer, if that is a voting data node
    /// that writes wait for.
    pub(crate) fn grant(&self, node: u64, response: &LastResponse) -> Option<Grant> {
        let record = self.roster.active(node)?;
        if record.role != NodeRole::Data || record.standing != Standing::Voter {
            return None;
        }
        let mut grants = self.leases.grants.lock();
        let offer = self.offer(node)?;
        // The zone can be marked unavailable only once its leases have expired.
        if self.assessment(offer.term, node).progress == Progress::LeftOut {
            return None;
        }
        let now = Instant::now();
        let grant = Grant::until(offer.end, response, now)?;
        grants.grant(record.placement.zone, offer, now).then_some(grant)
    }

    /// Grants this node a lease. A leader has applied everything that it acknowledges, so its own
    /// zone is as complete as any.
    pub(super) fn hold_own_lease(&self) {
        // Read the clocks in this order, here and below: if the process is paused between the two
        // readings, the lease becomes shorter, never longer.
        let clock = self.clock.elapsed();
        let response = LastResponse { clock, at: Instant::now() };
        if let Some(grant) = self.grant(self.me.node.get(), &response) {
            self.take_lease(grant);
        }
    }

    /// Accepts a granted lease.
    pub(crate) fn take_lease(&self, grant: Grant) {
        let unix_ms = self.clock.unix_ms();
        self.leases.holder.take(grant, self.clock.elapsed(), unix_ms);
    }

    /// Stops granting for a while, and waits until every lease has expired. Writes continue.
    pub(super) async fn pause_sync_leases(&self) {
        let expiry = self.leases.grants.lock().pause(Instant::now());
        if let Some(expiry) = expiry {
            sleep_until(expiry).await;
        }
    }

    /// As [`Self::pause_sync_leases`], for the rest of this leadership. Returns its term, or `None`
    /// if this node no longer leads. Call this before a transfer: the next leader is then not bound
    /// by an election lease, and may acknowledge a write without either zone.
    pub(super) async fn end_sync_leases(&self) -> Option<u64> {
        loop {
            let term = self.led_term()?;
            if self.leases.grants.lock().end(term, Instant::now()) {
                return Some(term);
            }
            self.pause_sync_leases().await;
        }
    }

    /// Returns the terms for a lease. Returns `None` unless this node leads, every zone is
    /// complete, and `node` votes.
    fn offer(&self, node: u64) -> Option<Offer> {
        let GateState { led, membership_index, status } = (*self.gate.status.borrow())?;
        if !status.is_complete {
            return None;
        }
        // Read this first: any response that a lease counts from, for a voter or for this node, was
        // received before.
        let awake_since = self.leases.awake_since(&*self.clock);
        let acked = observe(&self.raft, |metrics| {
            // The status says nothing about a zone that has gained its first voter since.
            let index = metrics.membership_config.log_id().map_or(0, |id| id.index);
            if (metrics.current_term, index) != (led.term, membership_index) {
                return None;
            }
            // A node recorded as a voter is promoted only once it has caught up. Until then,
            // acknowledgements do not wait for its zone.
            let voters = metrics.membership_config.membership().get_joint_config();
            let votes = |node| voters.iter().any(|set| set.contains(&node));
            // openraft itself transfers the leadership of a node that has left the membership.
            if !metrics.state.is_leader() || !votes(metrics.id) || !votes(node) {
                return None;
            }
            majority_acked_at(metrics)
        })?;
        let (end, mode_revision) = (acked + SYNC_LEASE, status.revision);
        (acked >= awake_since).then_some(Offer { term: led.term, end, mode_revision })
    }
}
