//! Charges a request's head, and tells the connection's [`Backlog`](super::backlog::Backlog) how
//! much of its body has been read.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures::task::AtomicWaker;
use hyper::body::{Body, Frame, Incoming};

use super::{Account, Charge};

/// The memory of a decoded header field. HPACK can send one in a single byte.
const HEADER_FIELD_BYTES: usize = 128;

type Polled<B> = Poll<Option<Result<Frame<Bytes>, <B as Body>::Error>>>;

impl Account {
    /// Charges a request that has just arrived: its headers, and `fixed_bytes` for its task and
    /// stream. Returns that charge, and the body to read.
    #[inline]
    pub fn admit<B: Body<Data = Bytes> + Unpin>(
        self: &Arc<Self>,
        head: &mut http::request::Parts,
        body: B,
        fixed_bytes: usize,
    ) -> (Charge, RequestBody<B>) {
        // The original shares a read buffer. h2 has copied the other headers.
        if !self.is_authenticated()
            && let Ok(copy) = head.uri.to_string().parse()
        {
            head.uri = copy;
        }
        let fields = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let bytes = fixed_bytes
            + head.uri.path_and_query().map_or(0, |target| target.as_str().len())
            + fields.sum::<usize>()
            + head.headers.len() * HEADER_FIELD_BYTES;
        // HTTP/1.1 queues nothing.
        let is_queued = self.is_charged() && head.version == http::Version::HTTP_2;
        let account = is_queued.then(|| {
            self.reads.unread_bodies.fetch_add(1, Relaxed);
            Arc::clone(self)
        });
        (self.charge(bytes), RequestBody { body, account, watch: None })
    }
}

/// The body of a request, from [`Account::admit`].
pub struct RequestBody<B: Body<Data = Bytes> + Unpin = Incoming> {
    body: B,
    /// `None` if h2 cannot have a frame for the body.
    account: Option<Arc<Account>>,
    /// `None` until the body is first read dry, so a request that arrives at once allocates
    /// nothing.
    watch: Option<(Arc<Watch>, Waker)>,
}

/// Notices a frame that arrives for a body, even if its task is busy with something else.
struct Watch {
    account: Arc<Account>,
    /// Whether the account counts the body as unread.
    is_unread: AtomicBool,
    task: AtomicWaker,
}

impl Watch {
    fn set_unread(&self, is_unread: bool) {
        let bodies = &self.account.reads.unread_bodies;
        match (self.is_unread.swap(is_unread, AcqRel), is_unread) {
            (false, true) => _ = bodies.fetch_add(1, Relaxed),
            (true, false) => _ = bodies.fetch_sub(1, Relaxed),
            _ => {}
        }
    }
}

impl Wake for Watch {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set_unread(true);
        self.task.wake();
    }
}

impl<B: Body<Data = Bytes> + Unpin> RequestBody<B> {
    fn poll_watched(&mut self, context: &mut Context<'_>) -> Polled<B> {
        let body = Pin::new(&mut self.body);
        let Some((watch, waker)) = &self.watch else {
            return match (body.poll_frame(context), &self.account) {
                (Poll::Pending, Some(account)) => {
                    let watch = Arc::new(Watch {
                        account: Arc::clone(account),
                        is_unread: AtomicBool::new(true),
                        task: AtomicWaker::new(),
                    });
                    self.watch = Some((Arc::clone(&watch), watch.into()));
                    self.poll_watched(context)
                }
                (polled, _) => polled,
            };
        };
        watch.task.register(context.waker());
        watch.set_unread(false);
        let polled = body.poll_frame(&mut Context::from_waker(waker));
        if polled.is_ready() {
            watch.set_unread(true);
        }
        polled
    }

    fn count(&self, frame: &Frame<Bytes>) {
        if let (Some(account), Some(len @ 1..)) = (&self.account, frame.data_ref().map(Bytes::len))
        {
            account.reads.frames.fetch_add(1, Relaxed);
            account.reads.bytes.fetch_add(len, Relaxed);
        }
    }

    fn finish(&mut self) {
        let Some(account) = self.account.take() else { return };
        // A later wake-up then changes nothing.
        if let Some((watch, _)) = self.watch.take() {
            watch.set_unread(true);
        }
        account.reads.unread_bodies.fetch_sub(1, Relaxed);
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    #[inline]
    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<B> {
        let this = self.get_mut();
        let polled = this.poll_watched(context);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => this.count(frame),
            Poll::Ready(_) => this.finish(),
            Poll::Pending => {}
        }
        polled
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl<B: Body<Data = Bytes> + Unpin> Drop for RequestBody<B> {
    fn drop(&mut self) {
        // Counts the frames that h2 would drop silently.
        if self.account.is_some() && !self.body.is_end_stream() {
            let context = &mut Context::from_waker(Waker::noop());
            while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut self.body).poll_frame(context) {
                self.count(&frame);
            }
        }
        self.finish();
    }
}
