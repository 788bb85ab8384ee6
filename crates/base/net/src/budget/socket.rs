//! Limits what is read from a connection, and charges the frames that wait in h2.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::backlog::{Backlog, FRAME_BYTES};
use super::frames::Frames;
use super::{Account, Charge};
use crate::http2::BURST_BYTES;

/// Most bytes that an unauthenticated connection reads, besides the rest of a DATA frame, before
/// its new requests are charged. A request can take a hundred times more memory than it took on the
/// wire.
const STEP_BYTES: usize = 256;
/// The most memory that a request's trailers can take. No API has them, but h2 keeps them for as
/// long as their stream, so they are charged for as long as the connection.
const TRAILER_BYTES: usize = 256 << 10;
/// One for each stream that a caller may open.
const TRAILERS_MAX: usize = 128;

/// A socket that is read within its [`Account`]. Its reader must run in [`Account::drive`].
pub struct Metered<S> {
    inner: S,
    frames: Frames,
    backlog: Backlog,
    /// The longest that h2's queue of responses has been.
    peak_chunks: usize,
    /// The memory of h2's queues.
    charge: Charge,
    /// Whether the last write had to wait.
    is_write_blocked: bool,
}

impl<S> Metered<S> {
    /// Wraps the socket of the account's connection.
    pub fn new(inner: S, account: &Arc<Account>) -> Self {
        Self {
            inner,
            frames: Frames::START,
            backlog: Backlog::default(),
            peak_chunks: 0,
            charge: account.charge(0),
            is_write_blocked: false,
        }
    }

    fn update_charge(&mut self) {
        let account = &self.charge.account;
        self.peak_chunks = self.peak_chunks.max(account.unsent_chunks.load(Relaxed));
        let bytes = self.backlog.update(&account.reads)
            + self.peak_chunks * FRAME_BYTES
            + self.frames.trailers.min(TRAILERS_MAX) * TRAILER_BYTES;
        self.charge.resize(bytes);
    }

    fn note_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        let was_blocked = std::mem::replace(&mut self.is_write_blocked, written.is_pending());
        if was_blocked && written.is_ready() {
            self.charge.account.task.wake();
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
        let burst_bytes = this.charge.account.burst_bytes.load(Relaxed);
        if burst_bytes >= BURST_BYTES {
            // The requests that have arrived run first.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if burst_bytes == 0 {
            this.update_charge();
        }
        let Self { inner, frames, backlog, charge, is_write_blocked, .. } = this;
        let (account, before) = (&charge.account, buffer.filled().len());
        if account.is_authenticated() {
            ready!(Pin::new(inner).poll_read(context, buffer))?;
            account.burst_bytes.store(burst_bytes + buffer.filled().len() - before, Relaxed);
        } else if *is_write_blocked {
            // Resets would pile up for a client that does not read them.
            return Poll::Pending;
        } else {
            let len_max = buffer.remaining().min(frames.missing_data() + STEP_BYTES);
            let mut step = ReadBuf::new(buffer.initialize_unfilled_to(len_max));
            ready!(Pin::new(inner).poll_read(context, &mut step))?;
            let len = step.filled().len();
            buffer.advance(len);
            account.burst_bytes.store(BURST_BYTES, Relaxed);
        }
        if account.is_charged() {
            let read = &buffer.filled()[before..];
            backlog.receive(read.len(), frames.follow(read));
            // A few bytes would otherwise take much of the share that all strangers have.
            if frames.trailers > 0 && !account.is_authenticated() {
                return Poll::Ready(Err(io::Error::other("trailers before any credential")));
            }
        }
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
