//! Charges what a request takes once it is decoded. Two bytes of protobuf or JSON can become a
//! hundred, so the allocator measures it, for every format alike.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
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
    /// After `None`, the call must be dropped at once. A large call also ends with `None` if the
    /// ledger closes its connection later, since it is then no longer counted.
    pub async fn drive<T>(
        mut self,
        free_bytes: impl Fn() -> usize,
        mut call: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let account = Arc::clone(&self.account);
        let mut closed = pin!(account.closed());
        poll_fn(|context| {
            let (polled, grown_bytes) = heap::growth(|| call.as_mut().poll(context));
            if polled.is_pending()
                && (!self.grow_or_close(grown_bytes.saturating_sub(free_bytes()))
                    || self.bytes() >= UNIT_BYTES && closed.as_mut().poll(context).is_ready())
            {
                return Poll::Ready(None);
            }
            polled.map(Some)
        })
        .await
    }

    /// Closing another connection would free memory too late, since all calls that are ready
    /// would be decoded first.
    #[inline]
    pub(super) fn grow_or_close(&mut self, bytes: usize) -> bool {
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
