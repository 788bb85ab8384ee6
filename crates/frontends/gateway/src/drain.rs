//! Delays a response until the rest of its request has arrived.
//!
//! A response that is sent earlier resets the HTTP/2 stream or the HTTP/1.1 connection. A client
//! that is still sending, such as curl, then reports the reset instead of the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use twinkeep_net::budget::Charge;

use crate::limits::{BODY_TIMEOUT, DRAIN_BYTES_MAX};

/// A request body that the server can read on after a handler has dropped its clone.
#[derive(Clone)]
pub(crate) struct SharedBody {
    shared: Arc<Mutex<Shared>>,
    deadline: Instant,
}

struct Shared {
    /// `None` once it has ended or failed.
    rest: Option<Body>,
    /// What the handler has read; `None` once it has finished.
    read: Option<Charge>,
}

impl SharedBody {
    pub(crate) fn new(body: Body, read: Charge) -> Self {
        let shared = Shared { rest: Some(body), read: Some(read) };
        Self { shared: Arc::new(Mutex::new(shared)), deadline: Instant::now() + BODY_TIMEOUT }
    }

    /// Returns how much the handler has read.
    pub(crate) fn read_bytes(&self) -> usize {
        self.shared.lock().read.as_ref().map_or(0, Charge::bytes)
    }

    /// Discards the unread part. Gives up after [`DRAIN_BYTES_MAX`], or when the request is
    /// [`BODY_TIMEOUT`] old.
    pub(crate) async fn drain(mut self) {
        self.shared.lock().read = None;
        let mut drained = 0;
        while !self.is_end_stream() && drained < DRAIN_BYTES_MAX {
            let deadline = self.deadline;
            let Ok(Some(Ok(frame))) = timeout_at(deadline, self.frame()).await else { return };
            drained += frame.data_ref().map_or(0, Bytes::len);
            // `timeout_at` ignores its deadline while frames are ready.
            if Instant::now() >= deadline {
                return;
            }
        }
    }
}

impl HttpBody for SharedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Shared { rest, read } = &mut *self.shared.lock();
        let Some(body) = rest.as_mut() else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        match (&frame, read) {
            (Some(Ok(frame)), Some(read)) => read.grow(frame.data_ref().map_or(0, Bytes::len)),
            (Some(Ok(_)), None) => {}
            _ => *rest = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.shared.lock().rest.as_ref().is_none_or(HttpBody::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::{StreamExt as _, stream};
    use twinkeep_net::budget::Budget;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Returns a body of `count` MiB that pauses before each, and a counter of those that were
    /// read.
    fn body(count: usize, pause: Duration) -> (SharedBody, Arc<AtomicUsize>) {
        let read = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read);
        let chunks = stream::repeat(Bytes::from(vec![0; MIB])).take(count).then(move |chunk| {
            let counter = Arc::clone(&counter);
            async move {
                tokio::time::sleep(pause).await;
                counter.fetch_add(1, Ordering::Relaxed);
                Ok::<_, Infallible>(chunk)
            }
        });
        let charge = Budget::new(0, 0).account(None).charge(0);
        (SharedBody::new(Body::from_stream(chunks), charge), read)
    }

    #[tokio::test(start_paused = true)]
    async fn rest_of_a_body_is_read_up_to_the_size_limit() {
        for (count, expected) in [(5, 5), (usize::MAX, 1 + DRAIN_BYTES_MAX / MIB)] {
            let (body, read) = body(count, Duration::ZERO);
            body.clone().frame().await.unwrap().unwrap();
            body.drain().await;
            assert_eq!(read.load(Ordering::Relaxed), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_limit_counts_from_the_start_of_the_request() {
        let started = Instant::now();
        let (body, read) = body(usize::MAX, Duration::from_secs(3));
        tokio::time::sleep(BODY_TIMEOUT - Duration::from_secs(4)).await;
        body.drain().await;
        assert_eq!(started.elapsed().as_secs(), BODY_TIMEOUT.as_secs());
        assert_eq!(read.load(Ordering::Relaxed), 1);
    }
}
