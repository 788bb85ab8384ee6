//! Charges what a request takes once it is decoded. Two bytes of protobuf or JSON can become a
//! hundred, so the allocator measures it, for every format alike.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use twinkeep_sysmem::heap;

use super::Charge;
use super::account::UNIT_BYTES;

impl Charge {
    /// Runs `decode`, and charges what it has allocated beyond `free_bytes`. Returns `None` if that
    /// exceeds a share; the connection is then closed.
    #[inline]
    pub fn decode<T>(&mut self, free_bytes: usize, decode: impl FnOnce() -> T) -> Option<T> {
        let (decoded, grown_bytes) = heap::growth(decode);
        self.grow_or_close(grown_bytes.saturating_sub(free_bytes)).then_some(decoded)
    }

    /// Runs a call that decodes its request itself, and charges each step as [`Self::decode`] does.
    /// After `None`, the call must be dropped at once.
    pub async fn drive<T>(
        mut self,
        free_bytes: impl Fn() -> usize,
        mut call: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        poll_fn(|context| match heap::growth(|| call.as_mut().poll(context)) {
            (Poll::Ready(response), _) => Poll::Ready(Some(response)),
            (_, grown) if self.grow_or_close(grown.saturating_sub(free_bytes())) => Poll::Pending,
            _ => Poll::Ready(None),
        })
        .await
    }

    /// Closing another connection would free memory too late, since all calls that are ready
    /// would be decoded first.
    #[inline]
    fn grow_or_close(&mut self, bytes: usize) -> bool {
        if bytes >= UNIT_BYTES
            && let Some(ledger) = &self.account.port.ledger
            && !ledger.admit(&self.account, bytes)
        {
            return false;
        }
        self.grow(bytes);
        true
    }
}
