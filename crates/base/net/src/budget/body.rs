//! Reads a whole HTTP body within a budget.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body;
use tokio::time::{Instant, timeout_at};

/// The limits of one body.
#[derive(Debug, Clone, Copy)]
pub struct BodyLimits {
    /// Largest body.
    pub bytes_max: usize,
    /// How much may arrive before the body needs a reservation.
    pub small_bytes: usize,
    /// How long the sender may take. The wait for a reservation does not count.
    pub timeout: Duration,
}

/// Why a body could not be read.
#[derive(Debug, PartialEq, Eq)]
pub enum BodyError {
    /// It is over its limit.
    TooLarge,
    /// The connection or stream failed.
    Incomplete,
    /// It did not arrive in time.
    TimedOut,
}

/// Reads a body. Once it is no longer small, `reserve` gets its largest possible length, and the
/// result is kept for as long as the returned bytes.
///
/// Chunks are copied, because each keeps a whole read buffer alive, however short it is.
///
/// # Errors
/// Any [`BodyError`]. The rest of the body stays unread.
pub async fn read_body<R: Send + 'static, F: Future<Output = R>>(
    body: &mut (impl Body<Data = Bytes> + Unpin),
    limits: BodyLimits,
    reserve: impl FnOnce(usize) -> F,
) -> Result<Bytes, BodyError> {
    let declared = body.size_hint().upper().and_then(|len| usize::try_from(len).ok());
    let len_max = declared.unwrap_or(usize::MAX).min(limits.bytes_max);
    let mut deadline = Instant::now() + limits.timeout;
    let (mut whole, mut reserve, mut reservation) = (Vec::new(), Some(reserve), None);
    loop {
        let next = poll_fn(|context| Pin::new(&mut *body).poll_frame(context));
        let Some(frame) = timeout_at(deadline, next).await.map_err(|_| BodyError::TimedOut)? else {
            break;
        };
        let chunk = frame.map_err(|_| BodyError::Incomplete)?.into_data().unwrap_or_default();
        let len = whole.len() + chunk.len();
        if len > limits.bytes_max {
            return Err(BodyError::TooLarge);
        }
        if len <= limits.small_bytes {
            if whole.is_empty() && body.is_end_stream() {
                return Ok(chunk);
            }
        } else if let Some(reserve) = reserve.take() {
            let asked = Instant::now();
            reservation = Some(reserve(len_max).await);
            deadline += asked.elapsed();
        }
        if len > whole.capacity() {
            whole.reserve_exact((2 * len).min(len_max).max(len) - whole.len());
        }
        whole.extend_from_slice(&chunk);
    }
    Ok(match reservation {
        Some(reservation) => attach(whole.into(), reservation),
        None => whole.into(),
    })
}

/// Keeps a reservation until the message, and every slice of it, has been dropped.
pub fn attach(message: Bytes, reservation: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Reserved { message, _reservation: reservation })
}

struct Reserved<R> {
    message: Bytes,
    _reservation: R,
}

impl<R> AsRef<[u8]> for Reserved<R> {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}
