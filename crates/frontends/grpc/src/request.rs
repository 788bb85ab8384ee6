//! Reads the messages of a request.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use hyper::body::{Body, Incoming};
use prost::{DecodeError, Message};
use tonic::codegen::StdError;
use tonic::{Code, Status};
use twinkeep_pipeline::limits::REQUEST_BYTES_MAX;

use crate::frame::{Deframer, FrameError};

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

/// The messages of a request. It must not be polled after its end or an error.
pub(crate) struct Messages<T, B = Incoming> {
    body: B,
    frames: Deframer,
    message: PhantomData<fn() -> T>,
}

impl<T, B> Messages<T, B> {
    pub(crate) fn new(body: B) -> Self {
        Self { body, frames: Deframer::default(), message: PhantomData }
    }
}

/// Reads a request to its end, and returns its first message.
pub(crate) async fn single<T: Decode>(body: Incoming) -> Result<T, Status> {
    let (mut messages, mut first) = (Messages::<T>::new(body), None);
    while let Some(message) = messages.try_next().await? {
        first.get_or_insert(message);
    }
    first.ok_or_else(|| Status::internal("the request has no message"))
}

impl<T, B> Stream for Messages<T, B>
where
    T: Decode,
    B: Body<Data = Bytes, Error: Into<StdError>> + Unpin,
{
    type Item = Result<T, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { body, frames, .. } = self.get_mut();
        poll_message(body, frames, context)
            .map(|next| Some(next?.and_then(|message| T::from_frame(message).map_err(malformed))))
    }
}

fn poll_message(
    body: &mut (impl Body<Data = Bytes, Error: Into<StdError>> + Unpin),
    frames: &mut Deframer,
    context: &mut Context<'_>,
) -> Poll<Option<Result<Bytes, Status>>> {
    loop {
        if let Some(message) = frames.pop(REQUEST_BYTES_MAX)? {
            return Poll::Ready(Some(Ok(message)));
        }
        if body.is_end_stream() {
            break;
        }
        match ready!(Pin::new(&mut *body).poll_frame(context)) {
            // gRPC defines no trailers for a request.
            Some(Ok(frame)) => frames.push(frame.into_data().unwrap_or_default()),
            Some(Err(error)) => {
                let status = Status::from_error(error.into());
                return Poll::Ready((status.code() != Code::Cancelled).then_some(Err(status)));
            }
            None => break,
        }
    }
    frames.finish()?;
    Poll::Ready(None)
}

/// gRPC specifies INTERNAL for a request that cannot be parsed.
pub(crate) fn malformed(error: DecodeError) -> Status {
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
    use futures::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tonic::Streaming;
    use tonic::codec::Codec as _;
    use tonic_prost::ProstCodec;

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
            prop_assert_eq!(read(Messages::<Bytes, _>::new(body())), read(reference));
        }
    }

    #[test]
    fn body_that_ends_anywhere_inside_a_message_is_refused() {
        let wire = b"\0\0\0\0\x03\x0a\x01a";
        let cut = |len: usize| read(Messages::<Bytes, _>::new(body(&wire[..len], 3, None)));
        for len in 1..wire.len() {
            assert_eq!(cut(len), (vec![], Code::Internal), "{len} bytes");
        }
        assert_eq!(cut(wire.len()), (vec![Bytes::from("a")], Code::Ok));
    }
}
