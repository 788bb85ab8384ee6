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
use super::{ALLOWANCE_BYTES, Account, SLOT_BYTES};
use crate::ConnectInfo;
use crate::acceptor::permit;
use crate::http2::BURST_BYTES;

/// Most bytes that an unauthenticated connection reads, besides the rest of a DATA frame, before
/// its new requests are counted. A request can take a hundred times more memory than it took on the
/// wire.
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
    /// Expires after each half of [`EXCESS_TIMEOUT`].
    timer: Pin<Box<Sleep>>,
    is_second_half: bool,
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
            self.account.set_under_pressure(false);
        } else {
            let Account { port, info, .. } = &*self.account;
            let is_signer_slot = info.as_ref().is_some_and(ConnectInfo::has_named_signer);
            let slot = || {
                let slots =
                    Arc::clone(if is_signer_slot { &port.signer_slots } else { &port.slots });
                maybe_done(async move { permit(&slots).await }.boxed())
            };
            let excess = self.excess.get_or_insert_with(|| Excess {
                timer: Box::pin(sleep(EXCESS_TIMEOUT / 2)),
                is_second_half: false,
                slot: slot(),
                is_signer_slot,
            });
            if excess.is_signer_slot != is_signer_slot
                && matches!(excess.slot, MaybeDone::Future(_))
            {
                (excess.slot, excess.is_signer_slot) = (slot(), is_signer_slot);
            }
            while excess.timer.poll_unpin(context).is_ready() {
                if std::mem::replace(&mut excess.is_second_half, true) {
                    let why = "an unauthenticated connection exceeded its memory allowance";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::QuotaExceeded, why)));
                }
                let deadline = excess.timer.deadline() + EXCESS_TIMEOUT / 2;
                excess.timer.as_mut().reset(deadline);
            }
            let is_full = held_bytes > SLOT_BYTES;
            self.account.set_under_pressure(is_full || excess.is_second_half);
            ready!(excess.slot.poll_unpin(context));
            if is_full {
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
        let len_max = buffer.remaining().min(this.frames.missing_data() + STEP_BYTES);
        let mut step = ReadBuf::new(buffer.initialize_unfilled_to(len_max));
        ready!(Pin::new(&mut this.inner).poll_read(context, &mut step))?;
        let len = step.filled().len();
        this.frames.follow(step.filled());
        buffer.advance(len);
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
