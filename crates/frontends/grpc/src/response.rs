//! Writes the headers, messages and trailers of a response.
//!
//! Messages may hold plaintext, so their buffers are not pooled: the allocator wipes each buffer
//! once it has been sent. Wiping covers the whole capacity, so a buffer is sized for its contents.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use hyper::body::{Body, Frame};
use prost::Message;
use tonic::Status;
use twinkeep_core::id::RequestId;
use twinkeep_proto::metadata;
use zeroize::Zeroizing;

use crate::frame;

/// A stream's ready messages are sent together, until they reach this size.
const CHUNK_BYTES: usize = 32 << 10;

type NextFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// A response message.
pub(crate) trait Encode {
    /// Appends the message with its length prefix.
    fn append_to(&self, buffer: &mut Vec<u8>);
}

impl<T: Message> Encode for T {
    fn append_to(&self, buffer: &mut Vec<u8>) {
        frame::start(buffer, self.encoded_len());
        // `encode` would compute the length again.
        self.encode_raw(buffer);
    }
}

/// The response of a management RPC, as protobuf bytes.
pub(crate) struct EncodedResponse(pub(crate) Zeroizing<Vec<u8>>);

impl Encode for EncodedResponse {
    fn append_to(&self, buffer: &mut Vec<u8>) {
        frame::start(buffer, self.0.len());
        buffer.extend_from_slice(&self.0);
    }
}

/// Returns the response of an accepted call. It reuses the memory of the request's `headers`.
pub(crate) fn accepted(
    mut headers: HeaderMap,
    request: RequestId,
    body: ResponseBody,
) -> Response<ResponseBody> {
    headers.clear();
    headers.insert(const { HeaderName::from_static(metadata::REQUEST_ID) }, id_header(request));
    headers.insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    response
}

pub(crate) fn id_header(request: RequestId) -> HeaderValue {
    let mut id = HeaderValue::try_from(request.to_string()).expect("an id is written in ASCII");
    // Not secret, but unique: this keeps it out of HPACK's dynamic table (RFC 7541, 7.1.3).
    id.set_sensitive(true);
    id
}

/// The body of every response. The default is empty, for a failure with its status in the headers.
#[derive(Default)]
pub struct ResponseBody(Remaining);

#[derive(Default)]
enum Remaining {
    Message(Bytes),
    Trailers,
    #[default]
    Nothing,
    Stream(tonic::body::Body),
}

impl ResponseBody {
    /// Returns a body with one message and the status OK.
    pub(crate) fn unary(message: &impl Encode) -> Self {
        let mut buffer = Vec::new();
        message.append_to(&mut buffer);
        Self(Remaining::Message(buffer.into()))
    }

    /// Returns a body with the messages up to the first error, which becomes the status.
    pub(crate) fn stream<T: Encode>(
        messages: impl Stream<Item = Result<T, Status>> + Send + Unpin + 'static,
    ) -> Self {
        let chunks = Chunks { messages: Some(messages), end: None, capacity: 0, must_yield: false };
        tonic::body::Body::new(chunks).into()
    }
}

impl From<tonic::body::Body> for ResponseBody {
    fn from(body: tonic::body::Body) -> Self {
        Self(Remaining::Stream(body))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let (frame, remaining) = match &mut self.0 {
            Remaining::Message(bytes) => (Frame::data(std::mem::take(bytes)), Remaining::Trailers),
            Remaining::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
                (Frame::trailers(trailers), Remaining::Nothing)
            }
            Remaining::Nothing => return Poll::Ready(None),
            Remaining::Stream(body) => return Pin::new(body).poll_frame(context),
        };
        self.0 = remaining;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Remaining::Message(_) | Remaining::Trailers => false,
            Remaining::Nothing => true,
            Remaining::Stream(body) => body.is_end_stream(),
        }
    }
}

/// The body of a streaming response.
struct Chunks<S> {
    /// `None` once the stream has ended.
    messages: Option<S>,
    /// The stream's final status, until it is sent.
    end: Option<Status>,
    /// The expected size of the next chunk. Growing a buffer copies and wipes it.
    capacity: usize,
    /// Whether the stream returned `Pending` after the last chunk's messages. hyper polls again
    /// right after a chunk, so a stream whose time slice has ended would otherwise keep the thread.
    must_yield: bool,
}

impl<T: Encode, S: Stream<Item = Result<T, Status>> + Unpin> Chunks<S> {
    fn ready_messages(&mut self, context: &mut Context<'_>) -> Vec<u8> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(messages) = &mut self.messages
        {
            let Poll::Ready(next) = messages.poll_next_unpin(context) else {
                self.must_yield = !chunk.is_empty();
                break;
            };
            match next.unwrap_or_else(|| Err(Status::ok(""))) {
                Ok(message) => {
                    chunk.reserve(std::mem::take(&mut self.capacity));
                    message.append_to(&mut chunk);
                }
                Err(status) => (self.messages, self.end) = (None, Some(status)),
            }
        }
        chunk
    }
}

impl<T: Encode, S: Stream<Item = Result<T, Status>> + Unpin> Body for Chunks<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        if std::mem::take(&mut self.must_yield) {
            // The stream's own wake-up is lost if hyper has waited for flow control since.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let chunk = self.ready_messages(context);
        if !chunk.is_empty() {
            self.capacity = chunk.len().min(CHUNK_BYTES) * 5 / 4;
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        if self.messages.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.end.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream};
    use http_body_util::BodyExt as _;

    use super::*;

    fn next(body: &mut ResponseBody) -> Option<Frame<Bytes>> {
        body.frame().now_or_never().unwrap().map(Result::unwrap)
    }

    #[test]
    fn messages_before_an_error_are_sent_together_and_none_after_it() {
        let messages = [Ok(1_u32), Ok(2), Err(Status::aborted("why")), Ok(3)];
        let mut body = ResponseBody::stream(stream::iter(messages));
        let chunk = next(&mut body).unwrap().into_data().unwrap();
        assert_eq!(&chunk[..], b"\0\0\0\0\x02\x08\x01\0\0\0\0\x02\x08\x02");
        let trailers = next(&mut body).unwrap().into_trailers().unwrap();
        assert_eq!(trailers["grpc-status"], "10");
        assert_eq!(trailers["grpc-message"], "why");
        assert!(next(&mut body).is_none());
    }

    #[test]
    fn stream_that_pauses_after_a_message_yields_the_thread() {
        let message = || Poll::Ready(Some(Ok(1_u32)));
        let mut polls = [message(), Poll::Pending, message(), Poll::Ready(None)].into_iter();
        let mut body = ResponseBody::stream(stream::poll_fn(move |_| polls.next().unwrap()));
        assert!(next(&mut body).unwrap().is_data());
        assert!(body.frame().now_or_never().is_none());
        assert!(next(&mut body).unwrap().is_data());
    }

    #[test]
    fn endless_stream_is_read_one_chunk_ahead() {
        // 1 KiB with its prefix, tag and length.
        let mut body = ResponseBody::stream(stream::repeat(Ok(vec![0_u8; 1016])));
        assert_eq!(next(&mut body).unwrap().into_data().unwrap().len(), CHUNK_BYTES);
    }
}
