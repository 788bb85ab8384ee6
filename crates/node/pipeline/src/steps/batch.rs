//! Runs the calls of a batch: sequentially while they finish immediately, concurrently when they
//! wait.
//!
//! Most calls finish at their first poll, and reuse one box. A call that must wait (for an RSA
//! worker, or for the disk to sync its audit record) keeps its box and is joined later.

use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Instant;

use futures::poll;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio_util::sync::ReusableBoxFuture;
use twinkeep_envelope::Randomness;

use crate::limits::{BATCH_COST_MAX, BATCH_PARALLEL, OverLimit, STREAM_TIME_SLICE};

/// What the items of a batch share.
pub(super) struct BatchState {
    items: usize,
    /// The cost that the items may still incur.
    cost_left: AtomicU32,
    /// Each item's salt and IV. Empty until an item asks for them.
    randomness: Mutex<Vec<Option<Randomness>>>,
}

impl BatchState {
    pub(super) fn new(items: usize) -> Self {
        Self { items, cost_left: AtomicU32::new(BATCH_COST_MAX), randomness: Mutex::default() }
    }

    pub(super) fn charge(&self, cost: u32) -> Result<(), OverLimit> {
        let left = |left: u32| left.checked_sub(cost);
        match self.cost_left.try_update(Ordering::Relaxed, Ordering::Relaxed, left) {
            Ok(_) => Ok(()),
            Err(left) => Err(OverLimit {
                field: "cost of the batch",
                len: (BATCH_COST_MAX - left + cost) as usize,
                max: BATCH_COST_MAX as usize,
                hint: "send this item again in another batch",
            }),
        }
    }

    /// Returns an item's salt and IV. After `None`, the backend generates its own, and reports a
    /// generator that fails.
    pub(super) fn take_randomness(&self, position: usize) -> Option<Randomness> {
        let mut all = self.randomness.lock();
        if all.is_empty() {
            all.extend(Randomness::for_fixed_plaintexts(self.items).ok()?.into_iter().map(Some));
        }
        all.get_mut(position)?.take()
    }
}

/// Runs all calls and returns their results in order. Yields to the thread's other tasks every
/// [`STREAM_TIME_SLICE`].
pub(super) async fn run_all<'a, C, T>(calls: impl Iterator<Item = C> + Send) -> Vec<T>
where
    C: Future<Output = T> + Send + 'a,
    T: Send + 'a,
{
    let mut responses = Vec::new();
    let mut waiting = FuturesUnordered::new();
    let mut spare: Option<ReusableBoxFuture<'a, T>> = None;
    let mut slice_start = Instant::now();
    for call in calls {
        let mut calling = match spare.take() {
            Some(mut spare) => {
                spare.set(call);
                spare
            }
            None => ReusableBoxFuture::new(call),
        };
        match poll!(&mut calling) {
            Poll::Ready(response) => {
                responses.push(Some(response));
                spare = Some(calling);
            }
            Poll::Pending => {
                let index = responses.len();
                responses.push(None);
                waiting.push(async move { (index, calling.await) });
            }
        }
        // Before the next call is taken, because the iterator starts it.
        if slice_start.elapsed() >= STREAM_TIME_SLICE {
            yield_now().await;
            slice_start = Instant::now();
        }
        if waiting.len() == BATCH_PARALLEL
            && let Some((index, response)) = waiting.next().await
        {
            responses[index] = Some(response);
        }
    }
    while let Some((index, response)) = waiting.next().await {
        responses[index] = Some(response);
    }
    responses.into_iter().map(|response| response.expect("each call has finished")).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[test]
    fn each_item_gets_its_randomness_once() {
        let batch = BatchState::new(2);
        let taken = [1, 1, 0, 0, 1].map(|position| batch.take_randomness(position).is_some());
        assert_eq!(taken, [true, false, true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn responses_keep_their_order_when_calls_wait() {
        let calls = (0..100_u64).map(|n| async move {
            if n % 3 == 0 {
                sleep(Duration::from_millis(100 - n)).await;
            }
            n
        });
        assert_eq!(run_all(calls).await, (0..100).collect::<Vec<_>>());
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_are_bounded() {
        let (now, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let calls = (0..10 * BATCH_PARALLEL).map(|_| async {
            most.fetch_max(now.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            sleep(Duration::from_millis(10)).await;
            now.fetch_sub(1, Ordering::Relaxed);
        });
        run_all(calls).await;
        assert_eq!(most.load(Ordering::Relaxed), BATCH_PARALLEL);
    }
}
