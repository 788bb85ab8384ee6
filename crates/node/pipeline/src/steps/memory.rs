//! Tells the node's memory ledger whose a connection is, and what its batches hold.

use std::sync::Arc;
use std::time::Instant;

use tokio::time::timeout_at;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_net::budget::{Charge, Ledger};

use super::{Gate, Peer};
use crate::error::CallError;
use crate::limits::{BATCH_BYTES_MAX, RANDOM_BYTES_MAX};
use crate::state::caller::account;
use crate::state::tenant::Tenant;

/// The largest response of a batch, as JSON.
const BATCH_RESPONSE_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

impl Gate {
    /// Returns the ledger that all ports for callers share.
    pub const fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// Counts a connection against the first caller that authenticates on it. `only` is the
    /// instance to which its credential is confined.
    #[inline]
    pub(super) fn claim_connection(
        &self,
        peer: &Peer,
        name: &CallerName,
        only: Option<InstanceId>,
    ) {
        let Some(connection) = peer.account.as_ref().filter(|one| !one.has_owner()) else { return };
        let tenant = only.map(Tenant::of).or_else(|| {
            Some(Tenant::of_caller(&self.caches.records.own_access(name, None).ok()?.binding))
        });
        connection.set_owner(&account(name, only), tenant.unwrap_or(Tenant::NONE).number());
    }
}

/// Waits for room for a batch's response, and charges it. The batches of a connection run in turns,
/// so their responses would otherwise all grow before any is charged.
pub(super) async fn charge_batch<T: Sync>(
    peer: &Peer,
    items: &[T],
    deadline: Instant,
) -> Result<Option<Charge>, CallError> {
    let Some(account) = &peer.account else { return Ok(None) };
    let bytes = items.len().saturating_mul(RANDOM_BYTES_MAX).min(BATCH_RESPONSE_BYTES_MAX);
    let expected = timeout_at(deadline.into(), account.expect_response(bytes)).await;
    Ok(Some(expected.map_err(|_| CallError::NoRoomForResponse)?))
}
