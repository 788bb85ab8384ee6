//! Sends the leader's sync leases ([`crate::lease`]), and ends them before a transfer.

use tokio::time::{Instant, sleep_until};
use twinkeep_core::topology::{NodeRole, Standing};

use super::Shared;
use crate::lease::{Grant, LastResponse};

impl Shared {
    /// Returns the lease to send with the next message to a peer, if that is a voting data node.
    pub(crate) fn grant(&self, node: u64, response: &LastResponse) -> Option<Grant> {
        let leader = self.leading.read().clone()?;
        let record = self.roster.active(node)?;
        if record.role != NodeRole::Data || record.standing != Standing::Voter {
            return None;
        }
        // Read this first: the response that the lease counts from was received before.
        let awake_since = self.leases.awake_since(&*self.clock);
        let grants = leader.sync_leases.lock();
        let end = grants.expiry(&record.placement.zone)?;
        Grant::until(end, response, Instant::now())
            .filter(|_| grants.is_confirmed_since(awake_since))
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
        let leader = self.leading();
        if let Some(expiry) = leader.and_then(|it| it.sync_leases.lock().pause(Instant::now())) {
            sleep_until(expiry).await;
        }
    }

    /// As [`Self::pause_sync_leases`], for the rest of this leadership. Returns its term, or `None`
    /// if this node no longer leads. Call this before a transfer: the next leader is then not bound
    /// by an election lease, and may acknowledge a write without either zone.
    pub(super) async fn end_sync_leases(&self) -> Option<u64> {
        loop {
            let leader = self.leading()?;
            if leader.sync_leases.lock().end(Instant::now()) {
                return Some(leader.led.term);
            }
            self.pause_sync_leases().await;
        }
    }
}
