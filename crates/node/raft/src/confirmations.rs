//! Which entries peers have confirmed as applied, for all callers that wait for them.
//!
//! Each peer has at most one request in flight, for the highest index that any caller wants. Its
//! response serves every caller up to the index that it reports, so the number of requests does not
//! grow with the number of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// Consecutive failures after which a peer counts as unreachable. A single one may only be a
/// connection that was replaced.
const FAILURES_MAX: u32 = 2;
/// Pause before an unreachable peer is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// One kind of confirmation, from all peers.
#[derive(Default)]
pub(crate) struct Confirmations {
    /// The highest index that a caller has waited for.
    wanted: watch::Sender<u64>,
    peers: Mutex<BTreeMap<u64, watch::Sender<Progress>>>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// The highest index that the peer has confirmed.
    confirmed: u64,
    /// When the first request since its last response was sent.
    asked_at: Option<Instant>,
    /// Failed requests since its last response.
    failures: u32,
}

impl Confirmations {
    /// Has every peer asked for an index, which must be committed.
    pub(crate) fn request(&self, index: u64) {
        // Notifies even if the index is not new: a peer may have joined.
        self.wanted.send_modify(|wanted| *wanted = index.max(*wanted));
    }

    /// Returns the highest index that a peer has confirmed.
    pub(crate) fn confirmed(&self, node: u64) -> u64 {
        self.peer(node).borrow().confirmed
    }

    /// Waits until a peer has confirmed a requested index.
    pub(crate) async fn until_confirmed(&self, node: u64, index: u64) {
        let mut progress = self.peer(node).subscribe();
        // `self` keeps the channel open.
        let _ = progress.wait_for(|progress| progress.confirmed >= index).await;
    }

    /// As [`Self::until_confirmed`], but returns `false` once the peer is unreachable or has left a
    /// request open for `silence_max`, even one that was sent for an earlier caller.
    pub(crate) async fn until_confirmed_or_silent(
        &self,
        node: u64,
        index: u64,
        silence_max: Duration,
    ) -> bool {
        let mut progress = self.peer(node).subscribe();
        loop {
            let Progress { confirmed, asked_at, failures } = *progress.borrow_and_update();
            if confirmed >= index {
                return true;
            }
            let silent_at = asked_at.unwrap_or_else(Instant::now) + silence_max;
            if failures >= FAILURES_MAX || timeout_at(silent_at, progress.changed()).await.is_err()
            {
                return false;
            }
        }
    }

    /// Sends the requests; never returns. `ask` takes a peer and an index, and returns the index
    /// that the peer confirms. A peer is asked until it responds, even if no caller waits any more,
    /// so that the next caller knows whether to wait for it.
    pub(crate) async fn run<F>(&self, peers: impl Fn() -> Vec<u64>, ask: impl Fn(u64, u64) -> F)
    where
        F: Future<Output = Option<u64>>,
    {
        let mut wanted = self.wanted.subscribe();
        let mut in_flight = BTreeSet::new();
        let mut rounds = FuturesUnordered::new();
        loop {
            let index = *wanted.borrow_and_update();
            for node in peers() {
                let confirmed = self.peer(node).borrow().confirmed;
                if confirmed < index && in_flight.insert(node) {
                    rounds.push(self.round(node, ask(node, index)));
                }
            }
            tokio::select! {
                biased;
                Some(node) = rounds.next() => { in_flight.remove(&node); }
                _ = wanted.changed() => {}
            }
        }
    }

    /// Records the result of one request, and returns the peer when it may be asked again.
    async fn round(&self, node: u64, response: impl Future<Output = Option<u64>>) -> u64 {
        let peer = self.peer(node);
        peer.send_if_modified(|progress| {
            progress.asked_at = progress.asked_at.or_else(|| Some(Instant::now()));
            // Callers that are already waiting give up before this request is overdue.
            false
        });
        let response = response.await;
        peer.send_modify(|progress| match response {
            Some(confirmed) => *progress = Progress { confirmed, ..Progress::default() },
            None => progress.failures = progress.failures.saturating_add(1),
        });
        let failures = peer.borrow().failures;
        if failures >= FAILURES_MAX {
            sleep(RETRY_PAUSE).await;
        }
        node
    }

    fn peer(&self, node: u64) -> watch::Sender<Progress> {
        let mut peers = self.peers.lock();
        peers.entry(node).or_insert_with(|| watch::Sender::new(Progress::default())).clone()
    }
}

/// The index up to which this node's state is known to be on disk.
#[derive(Default)]
pub(crate) struct SyncedIndex(tokio::sync::Mutex<u64>);

impl SyncedIndex {
    /// Returns a synced index of at least `index`. `sync` returns the index that it has synced, and
    /// runs only if no earlier or concurrent call has covered `index`.
    pub(crate) async fn cover<E>(
        &self,
        index: u64,
        sync: impl FnOnce() -> Result<u64, E>,
    ) -> Result<u64, E> {
        let mut synced = self.0.lock().await;
        if *synced < index {
            *synced = sync()?;
        }
        Ok(*synced)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

    use futures::future::join_all;

    use super::*;

    const PEER: u64 = 2;
    const SILENCE_MAX: Duration = Duration::from_millis(500);

    /// A peer that responds after a delay, or fails then.
    #[derive(Default)]
    struct FakePeer {
        delay: Duration,
        is_down: AtomicBool,
        requests: AtomicU32,
    }

    fn start(delay: Duration) -> (Arc<Confirmations>, Arc<FakePeer>) {
        let confirmations = Arc::new(Confirmations::default());
        let peer = Arc::new(FakePeer { delay, ..FakePeer::default() });
        let (running, asked) = (Arc::clone(&confirmations), Arc::clone(&peer));
        tokio::spawn(async move {
            let ask = move |_: u64, index: u64| {
                let peer = Arc::clone(&asked);
                async move {
                    peer.requests.fetch_add(1, Ordering::Relaxed);
                    sleep(peer.delay).await;
                    (!peer.is_down.load(Ordering::Relaxed)).then_some(index)
                }
            };
            running.run(|| vec![PEER], ask).await;
        });
        (confirmations, peer)
    }

    async fn confirms(confirmations: &Confirmations, index: u64) -> bool {
        confirmations.request(index);
        confirmations.until_confirmed_or_silent(PEER, index, SILENCE_MAX).await
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_requests() {
        let (confirmations, peer) = start(Duration::from_millis(200));
        let confirmations = &*confirmations;
        let callers = (1..=100).map(|index| async move {
            sleep(Duration::from_millis(index)).await;
            confirms(confirmations, index).await
        });
        assert_eq!(join_all(callers).await, [true; 100]);
        assert!(confirms(confirmations, 50).await);
        assert_eq!(peer.requests.load(Ordering::Relaxed), 2, "the first index, then all others");
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_caller_waits_for_a_silent_peer() {
        let (confirmations, _) = start(Duration::from_secs(60));
        let began = Instant::now();
        for index in 1..=10 {
            assert!(!confirms(&confirmations, index).await);
        }
        let waited = began.elapsed();
        assert!(waited >= SILENCE_MAX && waited < 2 * SILENCE_MAX, "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_peer_is_not_waited_for_until_it_responds_again() {
        let (confirmations, peer) = start(Duration::from_millis(1));
        peer.is_down.store(true, Ordering::Relaxed);
        let began = Instant::now();
        assert!(!confirms(&confirmations, 1).await);
        assert!(began.elapsed() < RETRY_PAUSE, "{:?}", began.elapsed());

        peer.is_down.store(false, Ordering::Relaxed);
        confirmations.until_confirmed(PEER, 1).await;
        assert!(confirms(&confirmations, 2).await);
    }

    #[tokio::test]
    async fn index_that_is_on_disk_is_not_synced_again() {
        let synced = SyncedIndex::default();
        assert_eq!(synced.cover(5, || Ok::<_, &str>(8)).await, Ok(8));
        assert_eq!(synced.cover(8, || Err("synced again")).await, Ok(8));
        assert_eq!(synced.cover(9, || Err("the disk failed")).await, Err("the disk failed"));
        assert_eq!(synced.cover(9, || Ok::<_, &str>(9)).await, Ok(9));
    }
}
