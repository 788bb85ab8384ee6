//! Limits what is read from a connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

use super::frames::Frames;
use super::{ALLOWANCE_BYTES, Account, DATA_FRAMES_MAX, SLOT_BYTES};
use crate::ConnectInfo;
use crate::acceptor::permit;
use crate::http2::BURST_BYTES;

/// Most bytes that an unauthenticated connection reads before its new requests are counted. A
/// request can take a hundred times more memory than it took on the wire.
const STEP_BYTES: usize = 256;
/// How long an unauthenticated connection may be over its allowance, with or without a slot.
pub(super) const EXCESS_TIMEOUT: Duration = Duration::from_secs(10);

/// A socket that is read within its [`Account`]. Its reader must run in [`Account::drive`].
pub struct Metered<S> {
    inner: S,
    account: Arc<Account>,
    excess: Option<Excess>,
    frames: Frames,
    /// Whether the last write had to wait.
    is_write_blocked: bool,
}

/// The state of a connection that is over its allowance.
struct Excess {
    deadline: Pin<Box<Sleep>>,
    slot: MaybeDone<BoxFuture<'static, OwnedSemaphorePermit>>,
    is_signer_slot: bool,
}

impl<S> Metered<S> {
    /// Wraps the socket of the account's connection.
    pub fn new(inner: S, account: &Arc<Account>) -> Self {
        Self {
            inner,
            account: Arc::clone(account),
            excess: None,
            frames: Frames::START,
            is_write_blocked: false,
        }
    }

    /// Waits until an unauthenticated connection may read another step.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let held_bytes = self.account.held_bytes();
        if held_bytes <= ALLOWANCE_BYTES {
            self.excess = None;
        } else {
            let Account { port, info, .. } = &*self.account;
            let is_signer_slot = info.as_ref().is_some_and(ConnectInfo::has_named_signer);
            let slot = || {
                let slots =
                    Arc::clone(if is_signer_slot { &port.signer_slots } else { &port.slots });
                maybe_done(async move { permit(&slots).await }.boxed())
            };
            let excess = self.excess.get_or_insert_with(|| Excess {
                deadline: Box::pin(sleep(EXCESS_TIMEOUT)),
                slot: slot(),
                is_signer_slot,
            });
            if excess.is_signer_slot != is_signer_slot
                && matches!(excess.slot, MaybeDone::Future(_))
            {
                (excess.slot, excess.is_signer_slot) = (slot(), is_signer_slot);
            }
            if held_bytes > SLOT_BYTES || excess.deadline.poll_unpin(context).is_ready() {
                let why = "a connection without a valid credential exceeded its memory allowance";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::QuotaExceeded, why)));
            }
            ready!(excess.slot.poll_unpin(context));
            if self.account.data_frames.load(Relaxed) >= DATA_FRAMES_MAX {
                return Poll::Pending;
            }
        }
        // Responses and resets would pile up for a client that does not read them.
        if self.is_write_blocked { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn note_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if std::mem::replace(&mut self.is_write_blocked, written.is_pending()) && written.is_ready()
        {
            self.account.wake_socket();
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let burst_bytes = this.account.burst_bytes.load(Relaxed);
        if burst_bytes >= BURST_BYTES {
            // The requests that have arrived run first.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(info) = this.account.info.as_ref().filter(|info| !info.is_authenticated()) {
            info.reader().register(context.waker());
        }
        if this.account.is_authenticated() {
            this.excess = None;
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.inner).poll_read(context, buffer))?;
            this.account.burst_bytes.store(burst_bytes + buffer.filled().len() - before, Relaxed);
            return Poll::Ready(Ok(()));
        }
        ready!(this.poll_room(context))?;
        let mut step =
            ReadBuf::new(buffer.initialize_unfilled_to(buffer.remaining().min(STEP_BYTES)));
        ready!(Pin::new(&mut this.inner).poll_read(context, &mut step))?;
        let len = step.filled().len();
        this.account.data_frames.fetch_add(this.frames.count_data(step.filled()), Relaxed);
        buffer.advance(len);
        this.account.received_bytes.fetch_add(len, Relaxed);
        this.account.burst_bytes.store(BURST_BYTES, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.note_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.note_write(written)
    }

    forward!(is_write_vectored, poll_flush, poll_shutdown => inner);
}
