//! Counts what the requests of an unauthenticated connection hold.
//!
//! Their bodies are copied out of h2 as they arrive. An unread frame would take a place in a queue
//! that never shrinks, and keep a whole read buffer alive, however short it is.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tonic::codegen::StdError;

use super::Account;

/// The memory of a decoded header field. HPACK can send one in a single byte.
const HEADER_FIELD_BYTES: usize = 128;
/// The header fields that the fixed cost of a request includes.
const USUAL_HEADER_FIELDS: usize = 32;
/// A shorter body is never refused for its memory. A slot has room for one on every stream.
pub(super) const REFUSABLE_BYTES: usize = 16 << 10;

/// A request of an unauthenticated connection. It is counted until this is dropped.
pub struct OpenRequest {
    account: Arc<Account>,
    /// What the account counts for the request without its body.
    head_bytes: usize,
    /// The port's memory for the same, if there was any.
    _pooled: Option<OwnedSemaphorePermit>,
    inbox: Mutex<Inbox>,
}

/// The body of an [`OpenRequest`].
struct Inbox {
    /// `None` once it has ended or failed.
    source: Option<Pin<Box<dyn Source>>>,
    is_http2: bool,
    has_reader: bool,
    unread: Vec<u8>,
    error: Option<StdError>,
    reader: Waker,
    /// What the account counts. The handler may still hold the bytes that it has read.
    counted_bytes: usize,
    is_discarded: bool,
    refusal: Option<fn() -> StdError>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, StdError>>>;

/// A body of any type.
trait Source: Send {
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled;
    fn has_ended(&self) -> bool;
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Send> Source for B {
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        self.poll_frame(context).map_err(Into::into)
    }

    fn has_ended(&self) -> bool {
        self.is_end_stream()
    }
}

impl Account {
    /// Returns the body to read for a request that has just arrived. If the connection is not
    /// authenticated, the request is counted while that body or its [`OpenRequest`] exists.
    /// [`Self::executor`] keeps the latter until an HTTP/2 response has been sent.
    #[inline]
    pub fn admit<B>(self: &Arc<Self>, head: &mut http::request::Parts, body: B) -> RequestBody<B>
    where
        B: Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
    {
        RequestBody(if self.is_authenticated() {
            Kind::Direct(body)
        } else {
            Kind::Counted(Reader(self.open(head, Box::pin(body))))
        })
    }

    fn open(
        self: &Arc<Self>,
        head: &mut http::request::Parts,
        source: Pin<Box<dyn Source>>,
    ) -> Arc<OpenRequest> {
        // The original shares a read buffer. h2 has copied the other headers.
        let uri = head.uri.to_string();
        if let Ok(copy) = uri.parse() {
            head.uri = copy;
        }
        let fields = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let unusual = Some(head.headers.len()).filter(|&count| count > USUAL_HEADER_FIELDS);
        let bytes = self.request_bytes
            + uri.len()
            + fields.sum::<usize>()
            + unusual.unwrap_or(0) * HEADER_FIELD_BYTES;
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let pooled = Arc::clone(&self.port.head_bytes).try_acquire_many_owned(permits).ok();
        let head_bytes = if pooled.is_some() { 0 } else { bytes };
        self.held_bytes.fetch_add(head_bytes, Relaxed);
        let is_http2 = head.version == http::Version::HTTP_2;
        let request = Arc::new(OpenRequest {
            account: Arc::clone(self),
            head_bytes,
            _pooled: pooled,
            inbox: Mutex::new(Inbox {
                source: Some(source),
                is_http2,
                has_reader: true,
                unread: Vec::new(),
                error: None,
                reader: Waker::noop().clone(),
                counted_bytes: 0,
                is_discarded: false,
                refusal: None,
            }),
        });
        // HTTP/1.1 queues nothing, and reading its body would send `100 Continue`.
        if is_http2 {
            self.streams.lock().push(Arc::downgrade(&request));
        }
        request
    }
}

impl OpenRequest {
    /// Stops counting what has been read of the body, now and later. The handler must have
    /// finished.
    pub fn discard_body(&self) {
        let mut inbox = self.inbox.lock();
        inbox.is_discarded = true;
        inbox.refund_read_bytes(&self.account);
    }

    /// Lets a large, incomplete body fail with `refusal` when the connection would otherwise be
    /// closed. It is for a request whose credential has been found invalid.
    pub fn refuse_under_pressure(&self, refusal: fn() -> StdError) {
        self.inbox.lock().refusal = Some(refusal);
    }

    pub(super) fn receive(&self) {
        self.inbox.lock().receive(&self.account);
    }

    pub(super) fn wake_reader(&self) {
        self.inbox.lock().reader.wake_by_ref();
    }

    fn poll_frame(&self, context: &mut Context<'_>) -> Polled {
        let (mut inbox, account) = (self.inbox.lock(), &*self.account);
        inbox.reader.clone_from(context.waker());
        let is_authenticated = account.is_authenticated();
        if !is_authenticated {
            inbox.receive(account);
        }
        if !inbox.unread.is_empty() {
            let chunk = std::mem::take(&mut inbox.unread);
            if inbox.is_discarded {
                inbox.refund_read_bytes(account);
            }
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        let is_refusable =
            account.is_under_pressure.load(Relaxed) && inbox.counted_bytes >= REFUSABLE_BYTES;
        let refusal = inbox.refusal.filter(|_| is_refusable);
        match &mut inbox.source {
            None => Poll::Ready(inbox.error.take().map(Err)),
            Some(source) if is_authenticated => source.as_mut().poll_next(context),
            Some(_) => refusal.map_or(Poll::Pending, |refusal| Poll::Ready(Some(Err(refusal())))),
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.account.refund(self.head_bytes + self.inbox.get_mut().counted_bytes);
    }
}

impl Inbox {
    /// Copies all that has arrived, and drops trailers. The source wakes the reader itself.
    fn receive(&mut self, account: &Account) {
        while let Some(source) = &mut self.source {
            match source.as_mut().poll_next(&mut Context::from_waker(&self.reader)) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(_))) if !self.has_reader => {}
                Poll::Ready(Some(Ok(frame))) => {
                    let chunk = frame.into_data().unwrap_or_default();
                    self.unread.extend_from_slice(&chunk);
                    self.counted_bytes += chunk.len();
                    account.held_bytes.fetch_add(chunk.len(), Relaxed);
                }
                Poll::Ready(end) => (self.source, self.error) = (None, end.and_then(Result::err)),
            }
        }
    }

    fn refund_read_bytes(&mut self, account: &Account) {
        let unread = self.unread.len();
        account.refund(std::mem::replace(&mut self.counted_bytes, unread) - unread);
    }
}

/// The body of a request, from [`Account::admit`].
pub struct RequestBody<B = Incoming>(Kind<B>);

enum Kind<B> {
    Direct(B),
    Counted(Reader),
}

/// The rest of the body is discarded when this is dropped. An HTTP/2 source stays open for that,
/// because h2 would queue the trailers of a closed one.
struct Reader(Arc<OpenRequest>);

impl Drop for Reader {
    fn drop(&mut self) {
        let mut inbox = self.0.inbox.lock();
        (inbox.has_reader, inbox.unread) = (false, Vec::new());
        if !inbox.is_http2 {
            inbox.source = None;
        }
    }
}

impl<B> RequestBody<B> {
    /// Returns the request, if it began before its connection was authenticated.
    #[inline]
    #[must_use]
    pub const fn open_request(&self) -> Option<&Arc<OpenRequest>> {
        match &self.0 {
            Kind::Direct(_) => None,
            Kind::Counted(Reader(request)) => Some(request),
        }
    }
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = StdError;

    #[inline]
    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        match &mut self.get_mut().0 {
            Kind::Direct(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            Kind::Counted(Reader(request)) => request.poll_frame(context),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Direct(body) => body.is_end_stream(),
            Kind::Counted(Reader(request)) => {
                let inbox = request.inbox.lock();
                inbox.unread.is_empty()
                    && inbox.error.is_none()
                    && inbox.source.as_deref().is_none_or(Source::has_ended)
            }
        }
    }
}
