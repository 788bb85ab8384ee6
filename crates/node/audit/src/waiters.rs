//! Wakes the calls that wait for a record to become durable.
//!
//! A commit wakes only the calls whose records it holds. They are woken on their own runtime: each
//! runtime has a [`Notifier`] task that follows the log's progress, so the writer thread wakes one
//! task per runtime. Waking a task on another thread costs a system call, and that thread may
//! preempt the writer before it wakes the next task.
//!
//! A wait belongs to the runtime that created it. If it is polled on another runtime after the
//! first has stopped, nothing wakes it, so every wait needs a timeout, as
//! [`crate::Ticket::durable`] has.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;

use crate::queue::Progress;

/// Those who wait, by the runtime that they run on.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    notifiers: Notifiers,
}

type Notifiers = Arc<Mutex<HashMap<Id, Arc<Notifier>>>>;

/// Those who wait on one runtime, by the sequence of their record.
#[derive(Debug, Default)]
struct Notifier {
    wakers: Mutex<BTreeMap<u64, Waker>>,
}

impl Waiters {
    /// Waits until `settled` has an answer. It is asked again when the log has come as far as the
    /// record, or has failed. Each record has one wait at a time. Must be called, and polled, on a
    /// Tokio runtime.
    pub(crate) fn wait<F>(
        &self,
        sequence: u64,
        progress: &watch::Sender<Progress>,
        settled: F,
    ) -> Wait<F> {
        Wait { notifier: self.notifier(progress), sequence, settled }
    }

    /// Returns this runtime's notifier, which the first wait starts.
    fn notifier(&self, progress: &watch::Sender<Progress>) -> Arc<Notifier> {
        let runtime = Handle::current();
        let (notifier, progress) = match self.notifiers.lock().entry(runtime.id()) {
            Entry::Occupied(known) => return Arc::clone(known.get()),
            // Subscribed before another thread of the runtime can find the notifier and wait on it,
            // so the notifier sees every later commit.
            Entry::Vacant(place) => {
                (Arc::clone(place.insert(Arc::default())), progress.subscribe())
            }
        };
        let left = NotifierGuard { notifiers: Arc::clone(&self.notifiers), runtime: runtime.id() };
        let of_task = Arc::clone(&notifier);
        // Outside of the lock, which `left` takes: a runtime that is ending drops the task at once.
        runtime.spawn(async move {
            let _left = left;
            of_task.follow(progress).await;
        });
        notifier
    }
}

impl Notifier {
    /// Wakes whoever waits for what has come, until the log is gone.
    async fn follow(&self, mut progress: watch::Receiver<Progress>) {
        while progress.changed().await.is_ok() {
            let Progress { head, outage } = *progress.borrow_and_update();
            // Whatever went wrong, all are told.
            self.wake_up_to(if outage.is_some() { u64::MAX } else { head.sequence });
        }
        self.wake_up_to(u64::MAX);
    }

    /// Wakes those who wait for this record or an earlier one.
    fn wake_up_to(&self, sequence: u64) {
        let reached = {
            let mut wakers = self.wakers.lock();
            let later = match sequence.checked_add(1) {
                Some(next) => wakers.split_off(&next),
                None => BTreeMap::new(),
            };
            std::mem::replace(&mut *wakers, later)
        };
        // Outside of the lock: a waker may poll at once.
        reached.into_values().for_each(Waker::wake);
    }
}

/// Unregisters a notifier when its task ends, with its runtime or with the log.
struct NotifierGuard {
    notifiers: Notifiers,
    runtime: Id,
}

impl Drop for NotifierGuard {
    fn drop(&mut self) {
        self.notifiers.lock().remove(&self.runtime);
    }
}

/// The wait for one record.
#[must_use = "a wait that nobody awaits is none"]
pub(crate) struct Wait<F> {
    notifier: Arc<Notifier>,
    sequence: u64,
    settled: F,
}

impl<T, F: Fn() -> Option<T> + Unpin> Future for Wait<F> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Asked under the lock: whoever wakes takes it after the progress was made, so either the
        // answer is there or the waker is found.
        let mut wakers = self.notifier.wakers.lock();
        match (self.settled)() {
            Some(answer) => Poll::Ready(answer),
            None => {
                let before = wakers.insert(self.sequence, context.waker().clone());
                drop(wakers);
                // Outside of the lock, since it may be the last hold on a task that waits here.
                drop(before);
                Poll::Pending
            }
        }
    }
}

impl<F> Drop for Wait<F> {
    fn drop(&mut self) {
        let left = self.notifier.wakers.lock().remove(&self.sequence);
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use futures::poll;
    use tokio::time::sleep;

    use super::*;
    use crate::error::Outage;
    use crate::frame::{Chain, Head};
    use crate::testing::{HANG_LIMIT, block_on, until};

    struct Log {
        waiters: Waiters,
        progress: watch::Sender<Progress>,
    }

    impl Log {
        fn new() -> Self {
            let progress = Progress { head: Head::START, outage: None };
            Self { waiters: Waiters::default(), progress: watch::Sender::new(progress) }
        }

        fn wait(&self, sequence: u64) -> impl Future<Output = Result<u64, Outage>> + use<'_> {
            let settled = move || {
                let Progress { head, outage } = *self.progress.borrow();
                let reached = (head.sequence >= sequence).then_some(Ok(sequence));
                reached.or(outage.map(Err))
            };
            self.waiters.wait(sequence, &self.progress, settled)
        }

        fn advance_to(&self, sequence: u64) {
            let head = Head { sequence, chain: Chain::from_bytes([0; 32]) };
            self.progress.send_modify(|progress| progress.head = head);
        }

        /// How many wait, on all runtimes.
        fn waiting(&self) -> usize {
            let notifiers = self.waiters.notifiers.lock();
            notifiers.values().map(|notifier| notifier.wakers.lock().len()).sum()
        }
    }

    /// Fails if `waiting` is not woken. `timeout` would poll it a last time, which hides that.
    async fn soon<T>(waiting: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            () = sleep(HANG_LIMIT) => panic!("not woken"),
            output = waiting => output,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_wakes_those_whose_records_it_holds() {
        let log = Log::new();
        let mut early = Box::pin(join_all((1..=30).map(|sequence| log.wait(sequence))));
        let mut late = Box::pin(log.wait(31));
        assert!(poll!(&mut early).is_pending() && poll!(&mut late).is_pending());
        assert_eq!(log.waiting(), 31);
        log.advance_to(30);
        assert_eq!(soon(early).await.len(), 30);
        assert_eq!(log.waiting(), 1, "the one behind sleeps on");
        drop(late);
        assert_eq!(log.waiting(), 0, "who gives up leaves nothing behind");
    }

    #[tokio::test(start_paused = true)]
    async fn outage_wakes_everybody() {
        let log = Log::new();
        let mut last = Box::pin(log.wait(u64::MAX));
        assert!(poll!(&mut last).is_pending());
        log.progress.send_modify(|progress| progress.outage = Some(Outage::Stalled));
        assert_eq!(soon(last).await, Err(Outage::Stalled));
    }

    /// Waits of two runtimes are woken on their own, by a thread that is on none.
    #[test]
    fn each_runtime_has_a_notifier_that_stops_with_it() {
        let log = Log::new();
        std::thread::scope(|scope| {
            let threads = [1, 2].map(|sequence| {
                let log = &log;
                scope.spawn(move || block_on(async { soon(log.wait(sequence)).await }))
            });
            until(|| log.waiting() == 2);
            assert_eq!(log.waiters.notifiers.lock().len(), 2);
            log.advance_to(2);
            for (thread, sequence) in threads.into_iter().zip(1..) {
                assert_eq!(thread.join().unwrap(), Ok(sequence));
            }
        });
        assert_eq!(log.waiters.notifiers.lock().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn notifier_stops_with_the_log() {
        let Log { waiters, progress } = Log::new();
        let mut wait = Box::pin(waiters.wait(1, &progress, || None::<()>));
        assert!(poll!(&mut wait).is_pending());
        drop(progress);
        // The paused clock moves only after every task has run.
        sleep(Duration::from_millis(1)).await;
        assert!(waiters.notifiers.lock().is_empty());
    }
}
