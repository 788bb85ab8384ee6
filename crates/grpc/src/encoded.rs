//! One gRPC service for all management RPCs. It passes messages on as protobuf bytes, so tonic's
//! server code is compiled once and not for each RPC.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::DecodeError;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};
use tower::Service;
use twinkeep_api::{EncodedRpc, EncodedStreamRpc, Operations};
use twinkeep_pipeline::limits::REQUEST_BYTES_MAX;
use twinkeep_proto::v1::method::Method;
use zeroize::Zeroizing;

use super::context::split;
use super::status::{respond, status};

type Encoded = Zeroizing<Vec<u8>>;

/// Serves the path of one RPC.
#[derive(Clone)]
pub(super) enum EncodedService {
    Unary(Endpoint<EncodedRpc>),
    Stream(Endpoint<EncodedStreamRpc>),
}

#[derive(Clone)]
pub(super) struct Endpoint<R> {
    operations: Arc<Operations>,
    rpc: R,
}

impl EncodedService {
    /// Returns a service for each RPC that takes a single request.
    pub(super) fn all(operations: &Arc<Operations>) -> impl Iterator<Item = (Method, Self)> {
        let unary = EncodedRpc::all().map(|rpc| {
            (rpc.method, Self::Unary(Endpoint { operations: Arc::clone(operations), rpc }))
        });
        let streams = EncodedStreamRpc::all().map(|rpc| {
            (rpc.method, Self::Stream(Endpoint { operations: Arc::clone(operations), rpc }))
        });
        unary.chain(streams)
    }
}

impl<B> Service<http::Request<B>> for EncodedService
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
            Ok(match service {
                Self::Unary(endpoint) => grpc.unary(endpoint, request).await,
                Self::Stream(endpoint) => grpc.server_streaming(endpoint, request).await,
            })
        })
    }
}

impl UnaryService<Bytes> for Endpoint<EncodedRpc> {
    type Response = Encoded;
    type Future = BoxFuture<'static, Result<Response<Encoded>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Self { operations, rpc } = self.clone();
        Box::pin(async move {
            let (context, message) = split(request);
            let call = rpc.call(&operations, context, message).map_err(malformed)?;
            respond(call.await)
        })
    }
}

impl ServerStreamingService<Bytes> for Endpoint<EncodedStreamRpc> {
    type Response = Encoded;
    type ResponseStream = BoxStream<'static, Result<Encoded, Status>>;
    type Future = BoxFuture<'static, Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Self { operations, rpc } = self.clone();
        Box::pin(async move {
            let (context, message) = split(request);
            let opened = rpc.open(&operations, context, message).map_err(malformed)?.await;
            respond(opened.map(|(id, responses)| (id, responses.map_err(status).boxed())))
        })
    }
}

/// gRPC specifies INTERNAL for a request that cannot be parsed, and tonic's servers return the
/// same.
fn malformed(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Leaves messages as they are.
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Encoded;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Encoded;
    type Error = Status;

    fn encode(&mut self, message: Encoded, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
