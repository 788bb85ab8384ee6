//! Spare slots, with which a full port still accepts operators and health checks (ADR 92).
//!
//! The sender of a connection is known only after its first call. So any connection may take a
//! spare slot, and loses that slot to a newer connection unless an operator has called on it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::acceptor::permit;
use crate::transport::Socket;

/// Time for a handshake and a first call, during which a connection keeps its slot.
const GRACE: Duration = Duration::from_millis(500);

/// The spare slots of one port.
pub(crate) struct SparePool {
    free: Arc<Semaphore>,
    regular: Arc<Semaphore>,
    /// Oldest first.
    taken: Vec<Weak<SpareSlot>>,
}

impl SparePool {
    pub(crate) fn new(size: usize, regular: Arc<Semaphore>) -> Self {
        Self { free: Arc::new(Semaphore::new(size)), regular, taken: Vec::new() }
    }

    /// Takes a slot, and closes another connection if none is free. A pool of size 0 waits forever.
    pub(crate) async fn take(&mut self) -> Arc<SpareSlot> {
        let permit = loop {
            let Some(oldest) = self.next_to_close() else { break permit(&self.free).await };
            match timeout_at(oldest.since + GRACE, permit(&self.free)).await {
                Ok(permit) => break permit,
                // An operator may have called during the wait.
                Err(_) => {
                    if self.next_to_close().is_some_and(|now| Arc::ptr_eq(&now, &oldest)) {
                        oldest.close();
                    }
                }
            }
        };
        let slot = Arc::new(SpareSlot {
            since: Instant::now(),
            state: Mutex::new(State::Spare { _permit: permit, is_kept: false }),
            regular: Arc::clone(&self.regular),
            task: AtomicWaker::new(),
        });
        self.taken.push(Arc::downgrade(&slot));
        slot
    }

    /// Returns `None` while a slot is free. Operators keep at most half of the slots, so that their
    /// idle connections cannot lock out a new command.
    fn next_to_close(&mut self) -> Option<Arc<SpareSlot>> {
        let is_spare = |slot: Arc<SpareSlot>| matches!(*slot.state(), State::Spare { .. });
        self.taken.retain(|slot| slot.upgrade().is_some_and(is_spare));
        if self.free.available_permits() > 0 {
            return None;
        }
        let (kept, others): (Vec<_>, Vec<_>) = self
            .taken
            .iter()
            .filter_map(Weak::upgrade)
            .partition(|slot| matches!(*slot.state(), State::Spare { is_kept: true, .. }));
        let larger = if kept.len() > others.len() { kept } else { others };
        larger.into_iter().next()
    }
}

/// The slot of a connection that arrived while its port was full.
#[derive(Debug)]
pub struct SpareSlot {
    since: Instant,
    state: Mutex<State>,
    regular: Arc<Semaphore>,
    /// The task that reads and writes the connection.
    task: AtomicWaker,
}

#[derive(Debug)]
enum State {
    Spare {
        _permit: OwnedSemaphorePermit,
        is_kept: bool,
    },
    /// Another connection is being closed for this one.
    Waiting {
        _permit: OwnedSemaphorePermit,
        regular: Queued,
    },
    Regular {
        _permit: OwnedSemaphorePermit,
    },
    Closed,
}

impl State {
    const fn is_regular(&self) -> bool {
        matches!(self, Self::Waiting { .. } | Self::Regular { .. })
    }

    /// Takes the regular slot that was waited for, which frees the spare slot.
    fn poll_queue(&mut self, cx: &mut Context<'_>) {
        if let Self::Waiting { regular, .. } = self
            && let Poll::Ready(permit) = regular.0.poll_unpin(cx)
        {
            *self = Self::Regular { _permit: permit };
        }
    }
}

/// A place in the queue for a regular slot.
struct Queued(BoxFuture<'static, OwnedSemaphorePermit>);

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Queued")
    }
}

impl SpareSlot {
    /// Exchanges this slot for a regular slot if any is free. Tells whether the connection is now
    /// within the port's limit.
    pub fn try_promote(&self) -> bool {
        let mut state = self.state();
        if matches!(*state, State::Spare { .. })
            && let Ok(permit) = Arc::clone(&self.regular).try_acquire_owned()
        {
            *state = State::Regular { _permit: permit };
        }
        state.is_regular()
    }

    /// Queues for the next regular slot that becomes free, and counts as regular meanwhile.
    pub(crate) fn queue_for_regular(&self) {
        let mut state = self.state();
        *state = match std::mem::replace(&mut *state, State::Closed) {
            State::Spare { _permit, .. } => {
                let regular = Arc::clone(&self.regular);
                let waiting = tokio::task::unconstrained(async move { permit(&regular).await });
                State::Waiting { _permit, regular: Queued(waiting.boxed()) }
            }
            other => other,
        };
        // The first poll takes the place in the queue, and the connection's task does the others.
        state.poll_queue(&mut Context::from_waker(Waker::noop()));
        self.task.wake();
    }

    pub(crate) fn is_regular(&self) -> bool {
        self.state().is_regular()
    }

    /// Protects an operator's connection from newer connections.
    pub fn keep(&self) {
        if let State::Spare { is_kept, .. } = &mut *self.state() {
            *is_kept = true;
        }
    }

    /// Returns a socket that fails once this slot is lost.
    pub(crate) fn guard(self: &Arc<Self>, socket: Box<dyn Socket>) -> Box<dyn Socket> {
        Box::new(SpareSocket { socket, slot: Arc::clone(self) })
    }

    fn close(&self) {
        let mut state = self.state();
        if matches!(*state, State::Spare { .. }) {
            *state = State::Closed;
            self.task.wake();
        }
    }

    fn check_open(&self, cx: &Context<'_>) -> io::Result<()> {
        self.task.register(cx.waker());
        let mut state = self.state();
        state.poll_queue(&mut Context::from_waker(cx.waker()));
        match *state {
            State::Closed => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the port is full"))
            }
            State::Spare { .. } | State::Waiting { .. } | State::Regular { .. } => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct SpareSocket {
    socket: Box<dyn Socket>,
    slot: Arc<SpareSlot>,
}

impl SpareSocket {
    fn check_open(&self, cx: &Context<'_>) -> io::Result<()> {
        self.slot.check_open(cx)
    }
}

impl Drop for SpareSocket {
    /// Frees the slot, to which unfinished calls may still refer.
    fn drop(&mut self) {
        *self.slot.state() = State::Closed;
    }
}

impl AsyncRead for SpareSocket {
    forward!(poll_read => socket, after check_open);
}

impl AsyncWrite for SpareSocket {
    forward!(poll_write, poll_write_vectored => socket, after check_open);
    forward!(is_write_vectored, poll_flush, poll_shutdown => socket);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    fn is_closed(slot: &SpareSlot) -> bool {
        matches!(*slot.state(), State::Closed)
    }

    #[tokio::test(start_paused = true)]
    async fn oldest_connection_is_closed_after_its_grace_unless_an_operator_has_called() {
        let mut pool = SparePool::new(2, Arc::new(Semaphore::new(0)));
        let (operator, idle) = (pool.take().await, pool.take().await);
        let (socket, _client) = duplex(1);
        let mut socket = idle.guard(Box::new(socket));
        let reading = tokio::spawn(async move { socket.read_u8().await });
        let (newer, ()) = tokio::join!(pool.take(), async { operator.keep() });
        assert!(reading.await.unwrap().is_err() && !is_closed(&operator));
        assert!(newer.since >= idle.since + GRACE);

        newer.keep();
        pool.take().await;
        assert!(is_closed(&operator) && !is_closed(&newer));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_queued_connection_gets_the_next_regular_slot_and_frees_its_spare_slot() {
        let regular = Arc::new(Semaphore::new(0));
        let mut pool = SparePool::new(2, Arc::clone(&regular));
        let (queued, other) = (pool.take().await, pool.take().await);
        let (socket, _client) = duplex(1);
        let mut socket = queued.guard(Box::new(socket));
        tokio::spawn(async move { socket.read_u8().await });
        tokio::time::sleep(GRACE).await;
        queued.queue_for_regular();
        assert!(queued.try_promote() && queued.is_regular());
        tokio::time::sleep(GRACE).await;
        assert_eq!(pool.free.available_permits(), 0);

        regular.add_permits(1);
        assert!(!other.try_promote());
        tokio::time::sleep(GRACE).await;
        assert_eq!(pool.free.available_permits(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn promoted_connection_holds_a_regular_slot_until_it_closes() {
        let regular = Arc::new(Semaphore::new(0));
        let mut pool = SparePool::new(1, Arc::clone(&regular));
        let slot = pool.take().await;
        let socket = slot.guard(Box::new(duplex(1).0));
        assert!(!slot.try_promote());
        regular.add_permits(1);
        assert!(slot.try_promote());
        let next = pool.take().await;
        assert!(!next.try_promote() && !is_closed(&slot));
        drop(socket);
        assert!(next.try_promote());
    }
}
