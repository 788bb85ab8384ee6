//! Reads the messages of a request.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, MaybeDone, maybe_done, poll_fn};
use futures::{FutureExt as _, Stream};
use hyper::body::{Body, Frame};
use prost::{DecodeError, Message};
use tokio::time::{Sleep, sleep};
use tonic::codegen::StdError;
use tonic::{Code, Status};
use twinkeep_net::budget::{
    Account, Charge, RequestBody, Reservation, SMALL_MESSAGE_BYTES, attach,
};
use twinkeep_pipeline::limits::{DEADLINE_MAX, REQUEST_BYTES_MAX};

use crate::frame::{self, Deframer, FrameError};

/// How long a unary request, or a large message of a stream, may take to arrive.
const RECEIVE_TIMEOUT: Duration = DEADLINE_MAX;

/// A request message.
pub(crate) trait Decode: Sized {
    fn from_frame(message: Bytes) -> Result<Self, DecodeError>;
}

/// The message's `bytes` fields share the connection's read buffer, which is wiped when it is
/// freed.
impl<T: Message + Default> Decode for T {
    fn from_frame(message: Bytes) -> Result<Self, DecodeError> {
        T::decode(message)
    }
}

/// The request of a management RPC, as protobuf bytes. It is a copy, because a field that outlives
/// the call must not keep the read buffer, with the plaintexts of other calls, from being wiped.
pub(crate) struct EncodedRequest(pub(crate) Bytes);

impl Decode for EncodedRequest {
    fn from_frame(message: Bytes) -> Result<Self, DecodeError> {
        Ok(Self(Bytes::copy_from_slice(&message)))
    }
}

/// Reads the request of an RPC that takes one message, and waits for room for its response. Returns
/// the message and its charge. The caller enforces the call's `timeout`.
pub(crate) async fn single<T: Decode>(
    body: RequestBody,
    account: &Arc<Account>,
    timeout: Option<Duration>,
) -> Result<(T, Charge), Status> {
    let (mut reader, mut first, mut timer) = (Reader::new(body, account), None, Timer::default());
    let reading = poll_fn(|context| {
        loop {
            // A second message gets no memory.
            let bytes_max = if first.is_some() { 0 } else { REQUEST_BYTES_MAX };
            let Poll::Ready(next) = reader.poll_message(bytes_max, context) else {
                if timeout.is_some_and(|timeout| timeout <= RECEIVE_TIMEOUT) {
                    return Poll::Pending;
                }
                return timer.poll_expired(context).map(Err);
            };
            return Poll::Ready(match (next, first.take()) {
                (Some(Ok(message)), None) => {
                    first = Some(message);
                    continue;
                }
                (None, first) => {
                    first.ok_or_else(|| Status::internal("the request has no message"))
                }
                (Some(Err(status)), first)
                    if first.is_none() || status.code() != Code::OutOfRange =>
                {
                    Err(status)
                }
                (Some(_), _) => Err(Status::internal("the request has more than one message")),
            });
        }
    });
    let message = reading.await.map_err(|status| match reader.is_abandoned {
        true => Status::cancelled("the client left before its request was complete"),
        false => status,
    })?;
    let Reader { body, mut read, .. } = reader;
    drop(body);
    account.room().await;
    Ok((decode(&mut read, message, T::from_frame)?, read))
}

/// Decodes a message, and adds to its charge what it then takes beyond its length.
pub(crate) fn decode<T>(
    charge: &mut Charge,
    message: Bytes,
    decode: impl FnOnce(Bytes) -> Result<T, DecodeError>,
) -> Result<T, Status> {
    let decoded = charge.decode(message.len(), || decode(message));
    decoded.ok_or_else(|| Status::unavailable("the caller is out of memory"))?.map_err(malformed)
}

/// The messages of a request. It must not be polled after its end or an error.
pub(crate) struct Messages<T, B = RequestBody> {
    reader: Reader<B>,
    /// The most that decoding has added to a message since the last release.
    growth_bytes: usize,
    message: PhantomData<fn() -> T>,
}

impl<T, B> Messages<T, B> {
    pub(crate) fn new(body: B, account: &Arc<Account>) -> Self {
        Self { reader: Reader::new(body, account), growth_bytes: 0, message: PhantomData }
    }

    /// Charges a message of `len` bytes that was returned, and that outlives the next release.
    pub(crate) fn keep(&self, len: usize) -> Charge {
        self.reader.read.account().charge(len + self.growth_bytes)
    }

    /// Stops charging the messages that have been returned.
    pub(crate) fn release(&mut self) {
        self.growth_bytes = 0;
        self.reader.release();
    }
}

impl<T, B> Stream for Messages<T, B>
where
    T: Decode,
    B: Body<Data = Bytes, Error: Into<StdError>> + Unpin,
{
    type Item = Result<T, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { reader, growth_bytes, .. } = self.get_mut();
        let next = ready!(reader.poll_message(REQUEST_BYTES_MAX, context));
        let before = reader.read.bytes();
        let next = next.map(|message| decode(&mut reader.read, message?, T::from_frame));
        *growth_bytes = (reader.read.bytes() - before).max(*growth_bytes);
        Poll::Ready(next)
    }
}

/// The body for a generated server. It yields only whole messages, because tonic allocates the
/// declared length as soon as it sees a prefix.
pub(crate) struct Reframed {
    /// `None` after the end or an error.
    reader: Option<Reader<RequestBody>>,
    bytes_max: usize,
    /// The message whose prefix was yielded last.
    message: Option<Bytes>,
}

impl Reframed {
    pub(crate) fn new(body: RequestBody, account: &Arc<Account>, bytes_max: usize) -> Self {
        Self { reader: Some(Reader::new(body, account)), bytes_max, message: None }
    }
}

impl Body for Reframed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(message) = this.message.take() {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        let Some(reader) = &mut this.reader else { return Poll::Ready(None) };
        reader.release();
        let next = ready!(reader.poll_message(this.bytes_max, context));
        if !matches!(next, Some(Ok(_))) {
            this.reader = None;
        }
        Poll::Ready(next).map_ok(|message| {
            let prefix = frame::prefix(this.message.insert(message).len());
            Frame::data(Bytes::copy_from_slice(&prefix))
        })
    }
}

/// Splits a body into messages, within the connection's memory.
struct Reader<B> {
    body: B,
    frames: Deframer,
    large: Option<Box<LargeMessage>>,
    /// The bytes that have been taken from the body, and not released.
    read: Charge,
    /// Whether the stream was reset or the connection broke.
    is_abandoned: bool,
}

/// An incomplete message that needs a reservation. Its stream is not read until it has one.
struct LargeMessage {
    reservation: MaybeDone<BoxFuture<'static, Reservation>>,
    timer: Timer,
}

impl<B> Reader<B> {
    fn new(body: B, account: &Arc<Account>) -> Self {
        let (frames, read) = (Deframer::default(), account.charge(0));
        Self { body, frames, large: None, read, is_abandoned: false }
    }

    fn release(&mut self) {
        self.read.resize(self.frames.buffered_len());
    }
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Unpin> Reader<B> {
    fn poll_message(
        &mut self,
        bytes_max: usize,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(message) = self.frames.pop(bytes_max)? {
                return Poll::Ready(Some(Ok(match self.large.take() {
                    None => message,
                    Some(mut large) => {
                        attach(message, Pin::new(&mut large.reservation).take_output())
                    }
                })));
            }
            if self.body.is_end_stream() {
                break;
            }
            if let Some(len) = self.frames.awaited_len()
                && len > SMALL_MESSAGE_BYTES
            {
                let large = self.large.get_or_insert_with(|| {
                    let reservation = maybe_done(self.read.account().reserve(len));
                    Box::new(LargeMessage { reservation, timer: Timer::default() })
                });
                ready!(large.reservation.poll_unpin(context));
            }
            match (Pin::new(&mut self.body).poll_frame(context), &mut self.large) {
                (Poll::Ready(Some(Ok(frame))), _) => {
                    // gRPC defines no trailers for a request.
                    let chunk = frame.into_data().unwrap_or_default();
                    self.read.grow(chunk.len());
                    self.frames.push(chunk);
                }
                (Poll::Ready(Some(Err(error))), _) => {
                    self.is_abandoned = true;
                    let status = Status::from_error(error.into());
                    return Poll::Ready((status.code() != Code::Cancelled).then_some(Err(status)));
                }
                (Poll::Ready(None), _) => break,
                (Poll::Pending, None) => return Poll::Pending,
                (Poll::Pending, Some(large)) => {
                    let status = ready!(large.timer.poll_expired(context));
                    self.large = None;
                    return Poll::Ready(Some(Err(status)));
                }
            }
        }
        self.frames.finish()?;
        Poll::Ready(None)
    }
}

/// Measures [`RECEIVE_TIMEOUT`] from its first poll, so a request that arrives at once needs no
/// timer.
#[derive(Default)]
struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        ready!(self.0.get_or_insert_with(|| Box::pin(sleep(RECEIVE_TIMEOUT))).poll_unpin(context));
        let seconds = RECEIVE_TIMEOUT.as_secs();
        Poll::Ready(Status::deadline_exceeded(format!("the request did not arrive in {seconds} s")))
    }
}

/// gRPC specifies INTERNAL for a request that cannot be parsed.
fn malformed(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

impl From<FrameError> for Status {
    fn from(error: FrameError) -> Self {
        let code = match error {
            FrameError::Compressed(_) | FrameError::Truncated => Code::Internal,
            FrameError::TooLong { .. } => Code::OutOfRange,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on_stream;
    use futures::{StreamExt as _, stream};
    use http_body_util::StreamBody;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tonic::Streaming;
    use tonic::codec::Codec as _;
    use tonic_prost::ProstCodec;
    use twinkeep_net::budget::Budget;

    use super::*;
    use crate::response::Encode as _;

    /// The messages up to the first error, and the final status.
    type Outcome = (Vec<Bytes>, Code);

    fn body(wire: &[u8], chunk_len: usize, error: Option<Code>) -> tonic::body::Body {
        let chunks = wire.chunks(chunk_len).flat_map(|chunk| [chunk, &[]]);
        let frames = chunks.map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk))));
        let frames: Vec<_> = frames.chain(error.map(|code| Err(Status::new(code, "")))).collect();
        tonic::body::Body::new(StreamBody::new(stream::iter(frames)))
    }

    fn messages_of(body: tonic::body::Body) -> Messages<Bytes, tonic::body::Body> {
        Messages::new(body, &Budget::new(usize::MAX >> 8, REQUEST_BYTES_MAX).account(None))
    }

    fn read(messages: impl Stream<Item = Result<Bytes, Status>> + Unpin) -> Outcome {
        let mut all = Vec::new();
        let end = block_on_stream(messages).try_for_each(|next| next.map(|one| all.push(one)));
        (all, end.map_or_else(|status| status.code(), |()| Code::Ok))
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn damaged_and_split_bodies_are_read_as_tonic_reads_them(
            messages in vec(vec(any::<u8>(), 0..12), 0..5),
            damage in vec((0..60_usize, any::<u8>()), 0..3),
            chunk_len in 1..40_usize,
            error in prop::sample::select(
                vec![None, Some(Code::Cancelled), Some(Code::Unavailable)],
            ),
        ) {
            let mut wire = Vec::new();
            messages.iter().for_each(|message| message.append_to(&mut wire));
            for (offset, value) in damage {
                if let Some(byte) = wire.get_mut(offset) {
                    *byte = value;
                }
            }
            // tonic overlooks a body that ends right after a prefix.
            vec![0_u8].append_to(&mut wire);
            let body = || body(&wire, chunk_len, error);
            let decoder = ProstCodec::<(), Bytes>::default().decoder();
            let reference = Streaming::new_request(decoder, body(), None, Some(REQUEST_BYTES_MAX));
            prop_assert_eq!(read(messages_of(body())), read(reference));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_message_waits_for_room_which_a_stalled_message_gives_up() {
        let account = Budget::new(REQUEST_BYTES_MAX, REQUEST_BYTES_MAX).account(None);
        let start = Frame::data(Bytes::copy_from_slice(&frame::prefix(REQUEST_BYTES_MAX)));
        let stalled =
            StreamBody::new(stream::iter([Ok::<_, Status>(start)]).chain(stream::pending()));
        let mut stalled = Messages::<Bytes, _>::new(stalled, &account);
        assert!(stalled.next().now_or_never().is_none());

        let [mut small, mut large] = [SMALL_MESSAGE_BYTES / 2, SMALL_MESSAGE_BYTES].map(|len| {
            let mut wire = Vec::new();
            vec![0_u8; len].append_to(&mut wire);
            Messages::<Bytes, _>::new(body(&wire, 16 << 10, None), &account)
        });
        small.next().now_or_never().unwrap().unwrap().unwrap();
        assert!(large.next().now_or_never().is_none());
        assert_eq!(stalled.next().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
        assert_eq!(large.next().await.unwrap().unwrap().len(), SMALL_MESSAGE_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn large_message_that_trickles_in_gives_up_its_room() {
        let account = Budget::new(REQUEST_BYTES_MAX, REQUEST_BYTES_MAX).account(None);
        let start = Bytes::copy_from_slice(&frame::prefix(REQUEST_BYTES_MAX));
        let bytes = stream::iter(0..10).then(|_| sleep(RECEIVE_TIMEOUT / 3).map(|()| "a".into()));
        let frames = stream::iter([start]).chain(bytes).map(Frame::data).map(Ok::<_, Status>);
        let mut messages = Messages::<Bytes, _>::new(StreamBody::new(frames.boxed()), &account);
        assert_eq!(messages.next().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
    }

    #[test]
    fn body_that_ends_anywhere_inside_a_message_is_refused() {
        let wire = b"\0\0\0\0\x03\x0a\x01a";
        let cut = |len: usize| read(messages_of(body(&wire[..len], 3, None)));
        for len in 1..wire.len() {
            assert_eq!(cut(len), (vec![], Code::Internal), "{len} bytes");
        }
        assert_eq!(cut(wire.len()), (vec![Bytes::from("a")], Code::Ok));
    }
}
