//! Charges a response until the socket has taken it.
//!
//! hyper hands whole chunks to h2, which keeps them after the response's task has ended. The charge
//! is therefore part of the chunk.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use hyper::body::{Body, Frame, SizeHint};

use super::Charge;
use super::account::Kind;

/// The body of a response.
pub struct ChargedBody<B> {
    body: B,
    /// A streamed call stays open for as long as its response.
    call: Charge,
}

impl<B> ChargedBody<B> {
    /// Wraps the response of a call, whose charge came from
    /// [`Account::admit`](super::Account::admit).
    pub const fn new(body: B, call: Charge) -> Self {
        Self { body, call }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ChargedBody<B> {
    type Data = Chunk;
    type Error = B::Error;

    #[inline]
    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, B::Error>>> {
        let Self { body, call } = self.get_mut();
        Pin::new(body).poll_frame(context).map_ok(|frame| {
            frame.map_data(|bytes| {
                let charge = call.account.charge_as(Kind::Unsent, bytes.len());
                call.account.unsent_chunks.fetch_add(1, Relaxed);
                Chunk { bytes, charge }
            })
        })
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A part of a response. All of it is charged until all of it is sent, because it is one
/// allocation.
pub struct Chunk {
    bytes: Bytes,
    charge: Charge,
}

impl Drop for Chunk {
    #[inline]
    fn drop(&mut self) {
        self.charge.account.unsent_chunks.fetch_sub(1, Relaxed);
    }
}

impl Buf for Chunk {
    #[inline]
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if count > 0 {
            self.charge.account.has_sent.store(true, Relaxed);
        }
    }
}
