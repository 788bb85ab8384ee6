//! Measures how long a call is queued, for load shedding.
//!
//! An overloaded thread runs calls in arrival order, so the wait grows with the queue. Most of the
//! backlog never reaches the node: a connection has a bounded number of open calls, and flow
//! control holds the caller back at no cost. The remainder, which comes from many connections at
//! once, is refused before any work once it has waited for
//! [`QUEUE_TIME_MAX`](twinkeep_pipeline::limits::QUEUE_TIME_MAX). By then the caller has usually stopped
//! waiting, and it can try another node. Control calls are never shed, so that an operator can
//! still reach an overloaded node.
//!
//! The wait lasts from reading a call's headers to the first poll of its task. The time that the
//! caller takes to send the body does not count.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::Request;
use pin_project_lite::pin_project;
use tonic::Extensions;
use tower::{Layer, Service};

/// Microseconds that a call has waited, known when its task has run first.
#[derive(Debug, Clone, Default)]
struct Wait(Arc<AtomicU64>);

/// Notes how long each call waits. To be the outermost layer of the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Arrivals;

impl<S> Layer<S> for Arrivals {
    type Service = ArrivalService<S>;

    fn layer(&self, inner: S) -> ArrivalService<S> {
        ArrivalService(inner)
    }
}

/// A service that records how long each call was queued.
#[derive(Debug, Clone)]
pub struct ArrivalService<S>(S);

impl<S, B> Service<Request<B>> for ArrivalService<S>
where
    S: Service<Request<B>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Waiting<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let wait = Wait::default();
        request.extensions_mut().insert(wait.clone());
        Waiting { since: Some(Instant::now()), wait, inner: self.0.call(request) }
    }
}

pin_project! {
    /// A call's future, which records its queue time at the first poll.
    #[derive(Debug)]
    pub struct Waiting<F> {
        since: Option<Instant>,
        wait: Wait,
        #[pin]
        inner: F,
    }
}

impl<F: Future> Future for Waiting<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if let Some(since) = this.since.take() {
            let waited = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);
            this.wait.0.store(waited, Ordering::Relaxed);
        }
        this.inner.poll(context)
    }
}

/// Returns how long a call was queued; zero if it was not measured.
pub(crate) fn waited(extensions: &Extensions) -> Duration {
    let wait = extensions.get::<Wait>().map_or(0, |wait| wait.0.load(Ordering::Relaxed));
    Duration::from_micros(wait)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tower::service_fn;

    use super::*;

    /// Only the queue time counts, not later waits such as for the request body.
    #[tokio::test]
    async fn wait_ends_when_the_task_runs_first() {
        let slow = service_fn(|request: Request<()>| async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok::<_, Infallible>(waited(request.extensions()))
        });
        let mut noted = Arrivals.layer(slow);
        let prompt = noted.call(Request::new(())).await.unwrap();
        assert!(prompt < Duration::from_millis(40), "{prompt:?}");
        let late = noted.call(Request::new(()));
        std::thread::sleep(Duration::from_millis(60));
        assert!(late.await.unwrap() >= Duration::from_millis(60));
        assert_eq!(waited(&Extensions::new()), Duration::ZERO);
    }
}
