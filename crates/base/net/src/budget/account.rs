//! What one connection holds, and when its calls wait.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use twinkeep_core::name::CallerName;

use super::Budget;
use super::backlog::Reads;
use super::ledger::{Limit, Owner};
use crate::ConnectInfo;

/// The ledger counts a connection in these units, rounded down, so that small calls take no lock.
pub(super) const UNIT_BYTES: usize = 64 << 10;
/// A connection's new calls wait while it has this many unsent bytes.
pub(super) const UNSENT_BYTES_MAX: usize = 16 << 20;
/// The same, while its caller or instance is short of memory.
pub(super) const UNSENT_BYTES_MIN: usize = 256 << 10;
/// A connection is closed if it has [`STALLED_BYTES`] to send, and sends nothing for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// More than one stream holds, so that a user can pause a download or a pager.
pub(super) const STALLED_BYTES: usize = 4 << 20;

/// The memory of one connection.
pub struct Account {
    pub(super) port: Budget,
    pub(super) id: u64,
    pub(super) info: Option<ConnectInfo>,
    pub(super) owner: OnceLock<Arc<Owner>>,
    message_bytes: Arc<Semaphore>,
    /// The sum of all charges.
    pub(super) held_bytes: AtomicUsize,
    /// The parts of it that are [`Kind::Expected`] and [`Kind::Unsent`].
    expected_bytes: AtomicUsize,
    unsent_bytes: AtomicUsize,
    /// How many [`Chunk`](super::Chunk)s exist.
    pub(super) unsent_chunks: AtomicUsize,
    /// What the ledger counts.
    pub(super) booked_bytes: AtomicUsize,
    pub(super) reads: Reads,
    /// What was read in the current poll of [`Self::drive`].
    pub(super) burst_bytes: AtomicUsize,
    /// Whether any response has advanced since the last check.
    pub(super) has_sent: AtomicBool,
    is_closed: AtomicBool,
    /// The task that runs [`Self::drive`].
    pub(super) task: AtomicWaker,
    /// Wakes the calls that wait for room.
    room: Notify,
}

/// What a charge is for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Request,
    /// A response that is being computed.
    Expected,
    Unsent,
}

/// Bytes that count against a connection until this is dropped.
#[derive(Debug)]
pub struct Charge {
    pub(super) account: Arc<Account>,
    kind: Kind,
    bytes: usize,
}

/// Room for a large message, until this is dropped. It is only a number: buffers grow, and are
/// charged, as the bytes arrive.
#[derive(Debug)]
pub struct Reservation {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Budget {
    /// Opens the account of a connection. One without TLS is local, and counts as authenticated.
    #[must_use]
    pub fn account(&self, info: Option<ConnectInfo>) -> Arc<Account> {
        let account = Arc::new(Account {
            port: self.clone(),
            id: self.ledger.as_ref().map_or(0, |ledger| ledger.next_id()),
            info,
            owner: OnceLock::new(),
            message_bytes: Arc::new(Semaphore::new(self.connection_message_bytes)),
            held_bytes: AtomicUsize::new(0),
            expected_bytes: AtomicUsize::new(0),
            unsent_bytes: AtomicUsize::new(0),
            unsent_chunks: AtomicUsize::new(0),
            booked_bytes: AtomicUsize::new(0),
            reads: Reads::default(),
            burst_bytes: AtomicUsize::new(0),
            has_sent: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            task: AtomicWaker::new(),
            room: Notify::new(),
        });
        if account.is_charged() {
            self.connections.add(&account);
        }
        account
    }
}

impl Account {
    /// Tells whether a valid credential was presented on the connection.
    #[inline]
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.info.as_ref().is_none_or(ConnectInfo::is_authenticated)
    }

    /// Tells whether the connection counts against a caller.
    #[inline]
    #[must_use]
    pub fn has_owner(&self) -> bool {
        self.owner.get().is_some()
    }

    /// Counts the connection against a caller and its instance, unless it has an owner.
    pub fn set_owner(self: &Arc<Self>, caller: &CallerName, instance: u64) {
        if let Some(ledger) = &self.port.ledger {
            self.owner.get_or_init(|| ledger.owner(caller, instance));
            ledger.book(self);
        }
    }

    /// Charges bytes of a request.
    #[inline]
    #[must_use]
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.charge_as(Kind::Request, bytes)
    }

    /// Waits until the client has read enough of its responses for another call to start.
    #[inline]
    pub async fn room(&self) {
        if self.unsent_bytes.load(Relaxed) >= UNSENT_BYTES_MIN || self.is_closed() {
            Box::pin(self.wait_for_room(|| self.unsent_bytes.load(Relaxed))).await;
        }
    }

    /// Waits for room for a response that grows while other calls run, and charges its estimate.
    pub async fn expect_response(self: &Arc<Self>, bytes: usize) -> Charge {
        self.wait_for_room(|| self.response_bytes()).await;
        self.charge_as(Kind::Expected, bytes)
    }

    /// Waits for room for a message of `len` bytes, in the order of the calls.
    pub fn reserve(&self, len: usize) -> BoxFuture<'static, Reservation> {
        let len = u32::try_from(len.min(self.port.connection_message_bytes)).unwrap_or(u32::MAX);
        let mut pools = vec![Arc::clone(&self.message_bytes)];
        pools.extend(self.owner.get().into_iter().flat_map(|owner| owner.message_pools()));
        // An unknown sender must not delay others. The ledger limits what it really sends.
        if self.has_owner() || self.port.ledger.is_none() {
            pools.push(Arc::clone(&self.port.message_bytes));
        }
        Box::pin(async move {
            let mut permits = Vec::with_capacity(pools.len());
            for pool in pools {
                permits.push(pool.acquire_many_owned(len).await.expect("it is never closed"));
            }
            Reservation { _permits: permits }
        })
    }

    /// Runs the future that serves the connection's [`Metered`](super::Metered) socket. Returns
    /// `None` if the connection has exceeded a limit, and must be dropped.
    pub async fn drive<T>(self: &Arc<Self>, connection: impl Future<Output = T>) -> Option<T> {
        let (mut connection, mut stall) = (pin!(connection), None);
        poll_fn(|context| {
            self.task.register(context.waker());
            self.check_stall(&mut stall, context);
            if self.is_closed() {
                return Poll::Ready(None);
            }
            self.burst_bytes.store(0, Relaxed);
            connection.as_mut().poll(context).map(Some)
        })
        .await
    }

    #[inline]
    pub(super) fn charge_as(self: &Arc<Self>, kind: Kind, bytes: usize) -> Charge {
        let mut charge = Charge { account: Arc::clone(self), kind, bytes: 0 };
        charge.resize(bytes);
        charge
    }

    pub(super) const fn is_charged(&self) -> bool {
        self.port.ledger.is_some()
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.task.wake();
        self.room.notify_waiters();
    }

    /// Waits until the ledger has closed the connection.
    pub(super) async fn closed(&self) {
        loop {
            let changed = self.room.notified();
            if self.is_closed() {
                return;
            }
            changed.await;
        }
    }

    fn response_bytes(&self) -> usize {
        self.unsent_bytes.load(Relaxed) + self.expected_bytes.load(Relaxed)
    }

    /// Tells whether `bytes` reach `usual_max`, or the lower limit of an owner that is short of
    /// memory.
    fn is_over(&self, bytes: usize, usual_max: usize) -> bool {
        let is_short = || self.owner.get().is_none_or(|owner| owner.is_short());
        bytes >= usual_max || bytes >= UNSENT_BYTES_MIN && is_short()
    }

    /// The calls of a closed connection wait until they are dropped.
    async fn wait_for_room(&self, bytes: impl Fn() -> usize) {
        loop {
            let changed = self.room.notified();
            if !self.is_over(bytes(), UNSENT_BYTES_MAX) && !self.is_closed() {
                return;
            }
            changed.await;
        }
    }

    fn check_stall(
        self: &Arc<Self>,
        timer: &mut Option<Pin<Box<Sleep>>>,
        context: &mut Context<'_>,
    ) {
        let unsent_bytes = self.unsent_bytes.load(Relaxed);
        let Some(ledger) = self.port.ledger.as_ref().filter(|_| unsent_bytes >= UNSENT_BYTES_MIN)
        else {
            *timer = None;
            return;
        };
        let timer = timer.get_or_insert_with(|| {
            self.has_sent.store(false, Relaxed);
            Box::pin(sleep(STALL_TIMEOUT))
        });
        while timer.poll_unpin(context).is_ready() {
            if !self.has_sent.swap(false, Relaxed) && self.is_over(unsent_bytes, STALLED_BYTES) {
                return ledger.close(self, Limit::Stalled);
            }
            // The owner's other connections may have freed memory.
            self.room.notify_waiters();
            timer.set(sleep(STALL_TIMEOUT));
        }
    }

    /// Applies the change of a charge from `old` to `new` bytes.
    fn change(self: &Arc<Self>, kind: Kind, old: usize, new: usize) {
        let Some(ledger) = &self.port.ledger else { return };
        let difference = new.wrapping_sub(old);
        let add = |to: &AtomicUsize| to.fetch_add(difference, Relaxed).wrapping_add(difference);
        let (held, booked) = (add(&self.held_bytes), self.booked_bytes.load(Relaxed));
        // Half a unit of slack keeps a connection at a boundary from taking the lock for each call.
        if (held >= booked + UNIT_BYTES || held + UNIT_BYTES / 2 < booked) && !self.is_closed() {
            ledger.book(self);
        }
        match kind {
            Kind::Request => return,
            Kind::Expected => _ = add(&self.expected_bytes),
            Kind::Unsent => {
                // Starts the stall timer.
                if add(&self.unsent_bytes) >= UNSENT_BYTES_MIN && new > old {
                    self.task.wake();
                }
            }
        }
        if new < old && self.response_bytes() + (old - new) >= UNSENT_BYTES_MIN {
            self.room.notify_waiters();
        }
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").field("held_bytes", &self.held_bytes).finish_non_exhaustive()
    }
}

impl Charge {
    /// Changes the charge to `bytes`.
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        let old = std::mem::replace(&mut self.bytes, bytes);
        if old != bytes {
            self.account.change(self.kind, old, bytes);
        }
    }

    /// Adds `bytes` to the charge.
    #[inline]
    pub fn grow(&mut self, bytes: usize) {
        self.resize(self.bytes + bytes);
    }

    /// Returns the bytes that are charged.
    #[inline]
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the account that is charged.
    #[inline]
    #[must_use]
    pub const fn account(&self) -> &Arc<Account> {
        &self.account
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.resize(0);
    }
}
