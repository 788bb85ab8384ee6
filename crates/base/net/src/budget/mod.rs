//! The memory that a port's connections may use for requests (ADR 117).
//!
//! | sender | limit | when it is reached |
//! |---|---|---|
//! | authenticated connection | each large message reserves its whole length from the port's [`Budget`] | the message waits under flow control |
//! | any other connection | a small allowance for its open requests, or one of the port's few larger slots | [`Metered`] stops reading, and closes the connection at a deadline |
//!
//! The two never share memory. A message reserves once and holds nothing while it waits, so partly
//! received messages cannot deadlock. A reservation is only a number: buffers grow with the bytes
//! that arrive.

mod body;
mod frames;
mod request;
mod socket;
#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use futures::future::{BoxFuture, poll_fn};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::body::{BodyError, BodyLimits, attach, read_body};
pub use self::request::{OpenRequest, RequestBody};
pub use self::socket::Metered;
use crate::ConnectInfo;

/// Largest message that needs no reservation. Every single cryptographic call of the native API
/// fits.
pub const SMALL_MESSAGE_BYTES: usize = 128 << 10;
/// What an unauthenticated connection may always hold: the largest headers, or a dozen logins.
const ALLOWANCE_BYTES: usize = 128 << 10;
/// How many unauthenticated connections of a port may exceed their allowance at a time.
const SLOTS: usize = 2;
/// How many more may, if they have named an existing AccessKey.
const SIGNER_SLOTS: usize = 4;
/// What each of them may hold: the largest request, whose credential may be newer than this node's
/// state.
const SLOT_BYTES: usize = 3 << 20;
/// A port's memory for the open requests of unauthenticated connections, without their bodies. A
/// client may send the headers of all its streams before any body, and they exceed its allowance.
/// Requests that find no room here count against the allowance.
const HEAD_BYTES: usize = 8 << 20;

/// The memory of one port. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    bytes: Arc<Semaphore>,
    share_bytes: usize,
    head_bytes: Arc<Semaphore>,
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
            head_bytes: Arc::new(Semaphore::new(HEAD_BYTES)),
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
            streams: Mutex::default(),
            held_bytes: AtomicUsize::new(0),
            is_under_pressure: AtomicBool::new(false),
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
    /// The HTTP/2 requests that began before the connection was authenticated, oldest first.
    streams: Mutex<Vec<Weak<OpenRequest>>>,
    /// What every [`OpenRequest`] of the connection holds.
    held_bytes: AtomicUsize,
    /// Whether the connection will be closed unless some of its requests end.
    is_under_pressure: AtomicBool,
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
            let polled = connection.as_mut().poll(context);
            if !self.is_authenticated() {
                self.for_each_stream(OpenRequest::receive);
            }
            polled
        })
        .await
    }

    fn for_each_stream(&self, action: impl Fn(&OpenRequest)) {
        self.streams.lock().retain(|stream| stream.upgrade().map(|open| action(&open)).is_some());
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    fn refund(&self, bytes: usize) {
        self.held_bytes.fetch_sub(bytes, Relaxed);
        self.wake_socket();
    }

    fn set_under_pressure(&self, is_under_pressure: bool) {
        if !self.is_under_pressure.swap(is_under_pressure, Relaxed) && is_under_pressure {
            self.for_each_stream(OpenRequest::wake_reader);
        }
    }

    fn wake_socket(&self) {
        self.info.iter().for_each(|info| info.reader().wake());
    }
}

/// Spawns the streams of an HTTP/2 connection, and counts those of an unauthenticated one.
#[derive(Debug, Clone)]
pub struct Executor(Option<Arc<Account>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, stream: F) {
        // hyper spawns a stream right after it has passed the request to the service.
        let account = self.0.as_ref().filter(|account| !account.is_authenticated());
        match account.and_then(|account| account.streams.lock().last()?.upgrade()) {
            None => drop(tokio::spawn(stream)),
            Some(request) => drop(tokio::spawn(stream.map(move |()| drop(request)))),
        }
    }
}
