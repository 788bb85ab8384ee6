//! Cancels a request stream when nothing waits for its responses.
//!
//! A connection keeps polling for requests until the peer ends the call, even if nothing reads the
//! responses. openraft builds the requests of all sessions to a peer from one source, behind a
//! lock. An abandoned session would take entries that the next session must send, and hold the lock
//! while it waits for more.
//!
//! So the reader of the responses owns the request stream. The call cannot own it: a call that is
//! queued in a channel, or whose peer reads nothing, is not polled and could not release the stream
//! or the log that it reads from.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Held by the reader of the responses. Dropping it drops the request stream.
pub(super) struct CancelGuard {
    /// Dropped first, so that the connection finds the stream gone when it wakes, and does not poll
    /// a receiver that has completed.
    _requests: Arc<dyn Send + Sync>,
    /// Wakes the connection, which ends the call.
    _cancel: oneshot::Sender<Infallible>,
}

/// A request stream that ends when its [`CancelGuard`] is dropped.
pub(super) struct Cancellable<S> {
    requests: Weak<Mutex<S>>,
    cancelled: oneshot::Receiver<Infallible>,
}

impl<S: Send + 'static> Cancellable<S> {
    pub(super) fn new(requests: S) -> (Self, CancelGuard) {
        let (cancel, cancelled) = oneshot::channel();
        let requests = Arc::new(Mutex::new(requests));
        let cancellable = Self { requests: Arc::downgrade(&requests), cancelled };
        (cancellable, CancelGuard { _requests: requests, _cancel: cancel })
    }
}

impl<S: Stream + Unpin> Stream for Cancellable<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = self.get_mut();
        let Some(requests) = this.requests.upgrade() else { return Poll::Ready(None) };
        if this.cancelled.poll_unpin(cx).is_pending() {
            return requests.lock().poll_next_unpin(cx);
        }
        Poll::Ready(None)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::Mutex;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn stream_that_was_never_polled_is_dropped_too() {
        let log = Arc::new(());
        let (_queued, waiting) = Cancellable::new(futures::stream::iter([Arc::clone(&log)]));
        drop(waiting);
        assert_eq!(Arc::strong_count(&log), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_stream_does_not_block_the_next_session() {
        // As in openraft: each request is built under a lock that is held until there is something
        // to send.
        let place = Arc::new(Mutex::new(()));
        let held = Arc::clone(&place);
        let requests = futures::stream::unfold(held, |held| async move {
            let guard = held.lock().await;
            std::future::pending::<()>().await;
            drop(guard);
            Some(((), held))
        });
        let (mut requests, waiting) = Cancellable::new(requests.boxed());
        // A connection polls for requests until the stream ends.
        let connection = tokio::spawn(async move {
            while requests.next().await.is_some() {}
            requests
        });
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(place.try_lock().is_err());
        drop(waiting);
        let next = timeout(Duration::from_secs(1), place.lock()).await;
        assert!(next.is_ok(), "the next session has to wait for the one before");
        assert_eq!(connection.await.unwrap().next().await, None);
    }
}
