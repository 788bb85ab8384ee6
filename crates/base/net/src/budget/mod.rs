//! The memory that a port's connections may use for requests (ADR 117).
//!
//! | sender | limit | when it is reached |
//! |---|---|---|
//! | authenticated connection | each large message reserves its whole length from the port's [`Budget`] | the message waits under flow control |
//! | any other connection | a small allowance for all that it has sent, or one of the port's few larger slots | [`Metered`] stops reading, and closes the connection at a deadline |
//!
//! The two never share memory. A message reserves once and holds nothing while it waits, so partly
//! received messages cannot deadlock. A reservation is only a number: buffers grow with the bytes
//! that arrive.

mod body;
mod frames;
mod socket;
#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, poll_fn};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::body::{BodyError, BodyLimits, attach, read_body};
pub use self::socket::Metered;
use crate::ConnectInfo;

/// Largest message that needs no reservation. Every single cryptographic call of the native API
/// fits.
pub const SMALL_MESSAGE_BYTES: usize = 128 << 10;
/// What an unauthenticated connection may always hold: the largest headers, or a login.
const ALLOWANCE_BYTES: usize = 80 << 10;
/// How many unauthenticated connections of a port may exceed their allowance at a time.
const SLOTS: usize = 2;
/// How many more may, if they have named an existing AccessKey.
const SIGNER_SLOTS: usize = 4;
/// What each of them may hold: the largest request, whose credential may be newer than this node's
/// state.
const SLOT_BYTES: usize = 3 << 20;
/// The memory of a DATA frame in h2's queue, besides its payload.
const DATA_FRAME_BYTES: usize = 256;
/// The DATA frames at which an unauthenticated connection is no longer read, even with a slot. The
/// queue never shrinks, so its memory would outlast the slot. The largest request fits in frames of
/// over 4 KiB.
const DATA_FRAMES_MAX: usize = 512;
/// The memory of a decoded header field. HPACK can send one in a single byte.
const HEADER_FIELD_BYTES: usize = 128;
/// The header fields that the fixed cost of a request includes.
const USUAL_HEADER_FIELDS: usize = 32;

/// The memory of one port. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    bytes: Arc<Semaphore>,
    share_bytes: usize,
    slots: Arc<Semaphore>,
    signer_slots: Arc<Semaphore>,
}

impl Budget {
    /// Returns a budget of `bytes` for large messages, of which one connection may reserve
    /// `share_bytes`.
    #[must_use]
    pub fn new(bytes: usize, share_bytes: usize) -> Self {
        Self {
            bytes: Arc::new(Semaphore::new(bytes)),
            share_bytes: share_bytes.min(bytes),
            slots: Arc::new(Semaphore::new(SLOTS)),
            signer_slots: Arc::new(Semaphore::new(SIGNER_SLOTS)),
        }
    }

    /// Returns the budget of a port for callers.
    #[must_use]
    pub fn for_callers() -> Self {
        Self::new(128 << 20, 16 << 20)
    }

    /// Opens the account of a connection. One without TLS is local, and counts as authenticated.
    /// `request_bytes` is the memory of an open request without its body.
    #[must_use]
    pub fn account(&self, info: Option<ConnectInfo>, request_bytes: usize) -> Arc<Account> {
        Arc::new(Account {
            port: self.clone(),
            share: Arc::new(Semaphore::new(self.share_bytes)),
            info,
            request_bytes,
            requests: AtomicUsize::new(0),
            received_bytes: AtomicUsize::new(0),
            data_frames: AtomicUsize::new(0),
            burst_bytes: AtomicUsize::new(0),
        })
    }
}

/// The memory of one connection.
#[derive(Debug)]
pub struct Account {
    port: Budget,
    share: Arc<Semaphore>,
    info: Option<ConnectInfo>,
    request_bytes: usize,
    /// The open requests that began before the connection was authenticated.
    requests: AtomicUsize,
    /// What the unauthenticated connection has received since it last had no open request. It is
    /// counted at the socket, and so includes the buffers of the HTTP library.
    received_bytes: AtomicUsize,
    /// The DATA frames among those bytes.
    data_frames: AtomicUsize,
    /// What was read in the current poll of [`Self::drive`].
    burst_bytes: AtomicUsize,
}

/// Room for a large message, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Account {
    /// Tells whether a valid credential was presented on the connection.
    #[inline]
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.info.as_ref().is_none_or(ConnectInfo::is_authenticated)
    }

    /// Waits for room for a message of `len` bytes, in the order of the calls. Only an
    /// authenticated connection may ask.
    #[must_use]
    pub fn reserve(&self, len: usize) -> BoxFuture<'static, Reservation> {
        let len = u32::try_from(len.min(self.port.share_bytes)).unwrap_or(u32::MAX);
        let (share, port) = (Arc::clone(&self.share), Arc::clone(&self.port.bytes));
        Box::pin(async move {
            let take = |from: Arc<Semaphore>| {
                from.acquire_many_owned(len).map(|taken| taken.expect("it is never closed"))
            };
            Reservation { _permits: [take(share).await, take(port).await] }
        })
    }

    /// Counts a request of an unauthenticated connection until the result is dropped.
    /// [`Self::executor`] does that for HTTP/2.
    #[must_use]
    pub fn open_request(self: &Arc<Self>) -> Option<OpenRequest> {
        (!self.is_authenticated()).then(|| {
            self.requests.fetch_add(1, Relaxed);
            OpenRequest(Arc::clone(self))
        })
    }

    /// Counts the decoded headers of a request.
    #[inline]
    pub fn count_headers(&self, headers: &http::HeaderMap) {
        if headers.len() > USUAL_HEADER_FIELDS && !self.is_authenticated() {
            self.received_bytes.fetch_add(headers.len() * HEADER_FIELD_BYTES, Relaxed);
        }
    }

    /// Stops counting a chunk of a body, which the caller discards. With another open request
    /// it stays counted, because one unread byte of that request can keep the chunk's buffer.
    pub fn discard(&self, chunk: Bytes) {
        if self.requests.load(Relaxed) > 1 {
            return;
        }
        let _ = self.data_frames.fetch_update(Relaxed, Relaxed, |frames| frames.checked_sub(1));
        let less = |bytes: usize| Some(bytes.saturating_sub(chunk.len()));
        let _ = self.received_bytes.fetch_update(Relaxed, Relaxed, less);
        self.wake_socket();
    }

    /// Returns the executor for the connection's HTTP/2 streams.
    #[must_use]
    pub fn executor(self: &Arc<Self>) -> Executor {
        Executor((!self.is_authenticated()).then(|| Arc::clone(self)))
    }

    /// Runs the future that reads the connection's [`Metered`] socket.
    pub async fn drive<T>(&self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        poll_fn(|context| {
            self.burst_bytes.store(0, Relaxed);
            connection.as_mut().poll(context)
        })
        .await
    }

    fn held_bytes(&self) -> usize {
        self.received_bytes.load(Relaxed)
            + self.data_frames.load(Relaxed) * DATA_FRAME_BYTES
            + self.requests.load(Relaxed) * self.request_bytes
    }

    fn wake_socket(&self) {
        self.info.iter().for_each(|info| info.reader().wake());
    }
}

/// A request of an unauthenticated connection, until its response has been sent.
#[derive(Debug)]
pub struct OpenRequest(Arc<Account>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if self.0.requests.fetch_sub(1, Relaxed) == 1 {
            self.0.received_bytes.store(0, Relaxed);
            self.0.data_frames.store(0, Relaxed);
        }
        self.0.wake_socket();
    }
}

/// Spawns the streams of an HTTP/2 connection, and counts those of an unauthenticated one.
#[derive(Debug, Clone)]
pub struct Executor(Option<Arc<Account>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, stream: F) {
        match self.0.as_ref().and_then(Account::open_request) {
            None => drop(tokio::spawn(stream)),
            Some(request) => drop(tokio::spawn(stream.map(move |()| drop(request)))),
        }
    }
}
