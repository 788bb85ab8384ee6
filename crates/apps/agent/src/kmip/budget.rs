//! The memory that all connections share (ADR 118). A request waits for its part, and is never
//! refused.
//!
//! A request reserves from the pools in the order of [`Budget`]'s fields, and at most once from
//! each at a time, so no two requests can wait for each other. One client gets at most half of a
//! pool, so a client that floods the agent or reads no responses delays only itself.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};
use twinkeep_kmip::message::{BatchItem, REQUEST_BYTES_MAX, Request};
use twinkeep_kmip::spec::{Operation, Tag};
use twinkeep_kmip::ttlv::DECODED_BYTES_PER_BYTE;

use super::locate;

const REQUESTS_BYTES: usize = 8 << 20;
const WORK_BYTES: usize = 56 << 20;
/// A scan holds a page of the list, the ids so far, and the objects that it is reading.
const SCANS: usize = 2;
/// A request of this size needs no reservation, so it never waits behind a slow sender.
const SMALL_REQUEST_BYTES: usize = 1 << 10;
/// An object on its way from a node, in the client's buffers.
const READ_BYTES: usize = 256 << 10;
/// Adds three decoded objects, which an operation may hold while it waits for the cluster.
const CHANGE_BYTES: usize = READ_BYTES + 3 * DECODED_BYTES_PER_BYTE * REQUEST_BYTES_MAX;
/// An id in a response.
const ID_BYTES: usize = 40;
/// The ids of a full instance.
const LISTING_BYTES_MAX: usize = twinkeep_core::secret::SECRETS_MAX as usize * ID_BYTES;

/// One client's view of the listener's memory.
pub(super) struct Budget {
    /// Requests, from their header until their last operation ends.
    requests: Pool,
    /// Running operations, and their response until it is sent.
    work: Pool,
    /// Listings of a folder.
    pub(super) scans: Arc<Pool>,
}

pub(super) struct Pool {
    shared: Arc<Semaphore>,
    own: Semaphore,
    share: usize,
}

/// Returns its units to the pool when it is dropped.
pub(super) struct Reservation<'a>([SemaphorePermit<'a>; 2]);

impl Budget {
    /// Returns the budgets of any number of clients of one listener.
    pub(super) fn shared() -> impl Iterator<Item = Self> {
        let pools = [REQUESTS_BYTES, WORK_BYTES, SCANS]
            .map(|size| (Arc::new(Semaphore::new(size)), size / 2));
        std::iter::repeat(pools).map(|pools| {
            let [requests, work, scans] =
                pools.map(|(shared, share)| Pool { shared, own: Semaphore::new(share), share });
            Self { requests, work, scans: Arc::new(scans) }
        })
    }

    /// Waits for room for a request of this size, and for its decoded form.
    pub(super) async fn for_request(&self, bytes: usize) -> Reservation<'_> {
        let needed = bytes * (1 + DECODED_BYTES_PER_BYTE);
        self.requests.reserve(if bytes <= SMALL_REQUEST_BYTES { 0 } else { needed }).await
    }

    /// Waits for room to run a batch, and for its largest possible response.
    pub(super) async fn for_work(&self, request: &Request<'_>) -> Reservation<'_> {
        let running = request.items.iter().map(running_bytes).max().unwrap_or(0);
        self.work.reserve(running + request.items.iter().map(result_bytes).sum::<usize>()).await
    }

    /// Returns the bytes that this client has reserved.
    pub(super) fn reserved_bytes(&self) -> usize {
        [&self.requests, &self.work]
            .map(|pool| pool.share - pool.own.available_permits())
            .iter()
            .sum()
    }
}

impl Pool {
    /// Waits for some units, in the order of arrival. A larger request gets the whole share.
    pub(super) async fn reserve(&self, units: usize) -> Reservation<'_> {
        let units = units.min(self.share) as u32;
        let own = self.own.acquire_many(units).await;
        let shared = self.shared.acquire_many(units).await;
        Reservation([own, shared].map(|permit| permit.expect("no pool is ever closed")))
    }
}

impl Reservation<'_> {
    /// Returns all but this many units to the pool.
    pub(super) fn keep(&mut self, units: usize) {
        for permit in &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(units)));
        }
    }
}

fn running_bytes(item: &BatchItem<'_>) -> usize {
    use Operation::*;
    match item.operation() {
        Ok(Query | DiscoverVersions) | Err(_) => 0,
        Ok(Get | Locate | Check | Encrypt | Decrypt | Destroy) => READ_BYTES,
        Ok(_) => CHANGE_BYTES,
    }
}

/// No result but a listing is larger than the largest request.
fn result_bytes(item: &BatchItem<'_>) -> usize {
    let lists = item.operation() == Ok(Operation::Locate) && locate::lists(item.payload);
    let limit = item.payload.count(Tag::MaximumItems).ok().flatten().filter(|max| *max > 0);
    let listing = limit.unwrap_or(usize::MAX).saturating_mul(ID_BYTES).min(LISTING_BYTES_MAX);
    REQUEST_BYTES_MAX + if lists { listing } else { 0 }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn one_client_cannot_use_up_a_pool_and_all_together_cannot_exceed_it() {
        let clients: Vec<_> = Budget::shared().take(3).collect();
        let reserve = |client: usize, units| clients[client].work.reserve(units).now_or_never();
        let mut first = reserve(0, usize::MAX).unwrap();
        assert!(reserve(0, 1).is_none());
        let _second = reserve(1, usize::MAX).unwrap();
        assert!(reserve(2, 1).is_none());
        first.keep(100);
        assert_eq!(clients[0].reserved_bytes(), 100);
        assert!(reserve(2, WORK_BYTES / 2).is_none());
        assert!(reserve(2, WORK_BYTES / 2 - 100).is_some());
    }

    #[test]
    fn small_request_does_not_wait_behind_large_ones() {
        let budget = Budget::shared().next().unwrap();
        let _all = budget.requests.reserve(usize::MAX).now_or_never().unwrap();
        let mut large = Box::pin(budget.for_request(REQUEST_BYTES_MAX));
        assert!((&mut large).now_or_never().is_none());
        assert!(budget.for_request(SMALL_REQUEST_BYTES).now_or_never().is_some());
    }
}
