//! One gRPC service for all management RPCs. It passes messages on as protobuf bytes, so tonic's
//! server code is compiled once and not for each RPC.

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::DecodeError;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};
use twinkeep_api::{EncodedRpc, EncodedStreamRpc};
use zeroize::Zeroizing;

use super::context::Endpoint;
use super::status::{respond, status};

type Encoded = Zeroizing<Vec<u8>>;

impl<'a> UnaryService<Bytes> for Endpoint<'a, EncodedRpc> {
    type Response = Encoded;
    type Future = BoxFuture<'a, Result<Response<Encoded>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Self { operations, sender, rpc } = *self;
        Box::pin(async move {
            let (context, message) = sender.split(request);
            let call = rpc.call(operations, context, message).map_err(malformed)?;
            respond(call.await)
        })
    }
}

impl<'a> ServerStreamingService<Bytes> for Endpoint<'a, EncodedStreamRpc> {
    type Response = Encoded;
    type ResponseStream = BoxStream<'static, Result<Encoded, Status>>;
    type Future = BoxFuture<'a, Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Self { operations, sender, rpc } = *self;
        Box::pin(async move {
            let (context, message) = sender.split(request);
            let opened = rpc.open(operations, context, message).map_err(malformed)?.await;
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
pub(super) struct BytesCodec;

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
