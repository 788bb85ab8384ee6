//! Coalesces replication messages that no one is waiting for.
//!
//! openraft builds a request when its stream is polled, and includes everything that is new by
//! then. A control write causes four updates within a few milliseconds: its entry, the commit of
//! that, its marker, and the commit of the marker. Each message costs both the leader and the peer.
//!
//! - A **voter** must get entries at once, since writes wait for its disk. A new commit index is
//!   sent with the next entry, if one follows within [`COMMIT_DELAY`].
//! - No write waits for a **learner's** disk, so all updates are held for [`LEARNER_DELAY`].
//!
//! An update that the leader or a caller at a learner waits for is sent at once
//! ([`Wakeup::flush`]). A caller at a voter waits out the delay, since a flush request would take
//! about as long.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use futures::stream::Fuse;
use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use tokio::time::{Sleep, sleep};

/// How long an update for a learner is held, unless someone waits for it.
const LEARNER_DELAY: Duration = Duration::from_millis(200);
/// How long a new commit index for a voter is held for the next entry. A client that creates keys
/// one after another has sent the next by then.
const COMMIT_DELAY: Duration = Duration::from_millis(3);

/// What this module needs to know about a request.
pub(super) trait Request {
    /// Returns whether the request carries entries, and not only a commit index.
    fn has_entries(&self) -> bool;
}

/// The request stream to one peer. For a learner, the inner stream is polled after a delay. A
/// request that is ready as soon as the previous one was taken is sent at once, so a lagging
/// learner catches up as fast as a voter.
pub(super) struct Coalescing<S: Stream, F> {
    requests: Fuse<S>,
    is_learner: F,
    wakeup: Arc<Wakeup>,
    state: State,
    /// A commit-only request for a voter, and until when it is held for a request with entries.
    held_commit: Option<(S::Item, Pin<Box<Sleep>>)>,
}

impl<S: Stream, F> Coalescing<S, F> {
    /// `wakeup` must not be shared with another session.
    pub(super) fn new(requests: S, is_learner: F, wakeup: Arc<Wakeup>) -> Self {
        Self {
            requests: requests.fuse(),
            is_learner,
            wakeup,
            state: State::Poll,
            held_commit: None,
        }
    }
}

enum State {
    /// Poll the inner stream.
    Poll,
    /// The inner stream had no request, and has not woken since.
    Wait,
    /// An update exists, and is held until the timer fires.
    Delay(Pin<Box<Sleep>>),
}

/// The waker given to the inner stream in place of the sending task's. That task also wakes for
/// other reasons, and could not distinguish those from an update.
#[derive(Default)]
pub(super) struct Wakeup {
    has_update: AtomicBool,
    /// Whether someone waits for the peer to get the update.
    is_awaited: AtomicBool,
    task: AtomicWaker,
}

impl Wakeup {
    /// Sends the pending update at once.
    pub(super) fn flush(&self) {
        self.is_awaited.store(true, Ordering::SeqCst);
        self.task.wake();
    }

    /// Returns whether a flush was requested since the last call.
    fn take_awaited(&self) -> bool {
        self.is_awaited.swap(false, Ordering::SeqCst)
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.has_update.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

impl<S, F> Coalescing<S, F>
where
    S: Stream<Item: Request> + Unpin,
{
    /// Yields requests with entries at once, and commit-only requests after their delay.
    fn poll_for_voter(&mut self, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        while let Poll::Ready(next) = self.requests.poll_next_unpin(cx) {
            let Some(request) = next else {
                return Poll::Ready(self.held_commit.take().map(|(request, _)| request));
            };
            if request.has_entries() {
                // This request also carries the commit index.
                self.held_commit = None;
                return Poll::Ready(Some(request));
            }
            let end = self
                .held_commit
                .take()
                .map_or_else(|| Box::pin(sleep(COMMIT_DELAY)), |(_, end)| end);
            self.held_commit = Some((request, end));
        }
        let Some((_, end)) = &mut self.held_commit else { return Poll::Pending };
        if !self.wakeup.take_awaited() {
            ready!(end.as_mut().poll(cx));
        }
        Poll::Ready(self.held_commit.take().map(|(request, _)| request))
    }
}

impl<S, F> Stream for Coalescing<S, F>
where
    S: Stream<Item: Request + Unpin> + Unpin,
    F: Fn() -> bool + Unpin,
{
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = self.get_mut();
        // Register before reading any flag, so that a later update wakes this task.
        this.wakeup.task.register(cx.waker());
        if !(this.is_learner)() {
            // From here on the inner stream wakes the task directly, so a peer that becomes a
            // learner must poll it first.
            this.state = State::Poll;
            return this.poll_for_voter(cx);
        }
        if let Some((request, _)) = this.held_commit.take() {
            return Poll::Ready(Some(request));
        }
        loop {
            match &mut this.state {
                State::Poll => {
                    this.wakeup.has_update.store(false, Ordering::SeqCst);
                    let waker = Waker::from(Arc::clone(&this.wakeup));
                    let next = this.requests.poll_next_unpin(&mut Context::from_waker(&waker));
                    if next.is_ready() {
                        return next;
                    }
                    this.state = State::Wait;
                }
                State::Wait => {
                    // Take the flag before the check: a later flush either finds its update seen
                    // now, or wakes this task again.
                    let is_awaited = this.wakeup.take_awaited();
                    if !this.wakeup.has_update.load(Ordering::SeqCst) {
                        return Poll::Pending;
                    }
                    this.state = match is_awaited {
                        true => State::Poll,
                        false => State::Delay(Box::pin(sleep(LEARNER_DELAY))),
                    };
                }
                State::Delay(end) => {
                    if !this.wakeup.take_awaited() {
                        ready!(end.as_mut().poll(cx));
                    }
                    this.state = State::Poll;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt;
    use futures::stream::BoxStream;
    use tokio::sync::watch;
    use tokio::time::Instant;

    use super::*;

    /// Time between two updates.
    const PAUSE: Duration = Duration::from_millis(2);

    /// Even numbers bring entries.
    impl Request for u64 {
        fn has_entries(&self) -> bool {
            self.is_multiple_of(2)
        }
    }

    /// Requests that carry the newest number when they are polled, as openraft's do.
    fn newest() -> (watch::Sender<u64>, BoxStream<'static, u64>) {
        let (sender, receiver) = watch::channel(0);
        let requests = futures::stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let number = *receiver.borrow_and_update();
            Some((number, receiver))
        });
        (sender, requests.boxed())
    }

    async fn send_three(sender: &watch::Sender<u64>) {
        for number in 1..=3 {
            sleep(PAUSE).await;
            sender.send_replace(number);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn updates_for_a_learner_are_delayed_once_and_coalesced() {
        let (sender, requests) = newest();
        let mut requests = Coalescing::new(requests, || true, Arc::default());
        let began = Instant::now();
        let (request, ()) = tokio::join!(requests.next(), send_three(&sender));
        assert_eq!(request, Some(3));
        assert_eq!(began.elapsed(), PAUSE + LEARNER_DELAY);
        assert_eq!(requests.next().now_or_never(), None, "one request carried all updates");
        // A poll in between, as tonic does after each message, makes no difference.
        let (request, ()) = tokio::join!(requests.next(), send_three(&sender));
        assert_eq!(request, Some(3));
        assert_eq!(began.elapsed(), 2 * (PAUSE + LEARNER_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn flushed_update_is_sent_at_once() {
        let (sender, requests) = newest();
        let wakeup = Arc::<Wakeup>::default();
        let mut requests = Coalescing::new(requests, || true, Arc::clone(&wakeup));
        let began = Instant::now();
        let ask = async {
            send_three(&sender).await;
            wakeup.flush();
        };
        let (request, ()) = tokio::join!(requests.next(), ask);
        assert_eq!((request, began.elapsed()), (Some(3), 3 * PAUSE));
        // A flush applies once, not to later updates.
        let (request, ()) = tokio::join!(requests.next(), send_three(&sender));
        assert_eq!((request, began.elapsed()), (Some(3), 4 * PAUSE + LEARNER_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_for_a_voter_are_not_delayed_and_carry_the_commit_index() {
        let (sender, requests) = newest();
        let requests = Coalescing::new(requests, || false, Arc::default()).take(2);
        let began = Instant::now();
        let requests = requests.map(|request| (request, began.elapsed())).collect::<Vec<_>>();
        let (requests, ()) = tokio::join!(requests, send_three(&sender));
        assert_eq!(requests, [(2, 2 * PAUSE), (3, 3 * PAUSE + COMMIT_DELAY)]);
    }

    #[tokio::test(start_paused = true)]
    async fn commits_that_follow_each_other_wait_once() {
        let (sender, requests) = newest();
        let mut requests = Coalescing::new(requests, || false, Arc::default());
        let began = Instant::now();
        let sender = async {
            for number in [1, 3, 5] {
                sender.send_replace(number);
                sleep(COMMIT_DELAY / 3).await;
            }
        };
        let (request, ()) = tokio::join!(requests.next(), sender);
        assert_eq!((request, began.elapsed()), (Some(5), COMMIT_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn flushed_commit_for_a_voter_is_sent_at_once() {
        let (sender, requests) = newest();
        let wakeup = Arc::<Wakeup>::default();
        let mut requests = Coalescing::new(requests, || false, Arc::clone(&wakeup));
        let began = Instant::now();
        let ask = async {
            sender.send_replace(1);
            sleep(COMMIT_DELAY / 3).await;
            wakeup.flush();
        };
        let (request, ()) = tokio::join!(requests.next(), ask);
        assert_eq!((request, began.elapsed()), (Some(1), COMMIT_DELAY / 3));
    }

    #[tokio::test(start_paused = true)]
    async fn learner_that_becomes_a_voter_and_back_misses_nothing() {
        let (sender, requests) = newest();
        let is_learner = Cell::new(true);
        let mut requests = Coalescing::new(requests, || is_learner.get(), Arc::default());
        assert_eq!(requests.next().now_or_never(), None);
        is_learner.set(false);
        sender.send_replace(2);
        assert_eq!(requests.next().now_or_never(), Some(Some(2)));
        sender.send_replace(1);
        assert_eq!(requests.next().now_or_never(), None);
        is_learner.set(true);
        assert_eq!(requests.next().now_or_never(), Some(Some(1)), "the held commit");
        let (request, ()) = tokio::join!(requests.next(), send_three(&sender));
        assert_eq!(request, Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_of_a_learner_is_never_delayed() {
        let began = Instant::now();
        let requests = Coalescing::new(futures::stream::iter(0..500), || true, Arc::default());
        assert_eq!(requests.count().await, 500);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_the_requests_reaches_a_learner() {
        let (sender, requests) = newest();
        let mut requests = Coalescing::new(requests, || true, Arc::default());
        assert_eq!(requests.next().now_or_never(), None);
        drop(sender);
        assert_eq!(requests.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_the_requests_brings_a_voter_the_last_commit() {
        let mut requests = Coalescing::new(futures::stream::iter([1]), || false, Arc::default());
        assert_eq!(requests.next().now_or_never(), Some(Some(1)));
        assert_eq!(requests.next().now_or_never(), Some(None));
    }
}
