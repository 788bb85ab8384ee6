//! How a front end names an RPC: by its request type ([`Rpc`]), or at run time ([`EncodedRpc`]).

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use prost::{DecodeError, Message};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::failure::Failure;
use twinkeep_pipeline::operation::{Declared, Operation};
use twinkeep_pipeline::{Handle, HandleStream, RequestContext, Responses, operation as op};
use twinkeep_proto::v1;
use twinkeep_proto::v1::method::Method;
use zeroize::Zeroizing;

use super::erased::ErasedRequest;
use super::{Operations, SERVICES};

/// The request id and the response, or the failure.
pub(super) type Outcome<T> = Result<(RequestId, T), Failure>;

/// A response as protobuf bytes.
pub(super) type Encoded = Zeroizing<Vec<u8>>;

/// A call that is ready to run, or the error of decoding its request.
type Started<'a, T> = Result<BoxFuture<'a, Outcome<T>>, DecodeError>;

/// The request of a unary RPC. Implemented for each one from the protos.
pub trait Rpc: Message + Default + 'static {
    /// Its response.
    type Response: Message;

    /// Which RPC.
    const METHOD: Method;

    /// Returns the Raft log index that a response reflects.
    fn state_index(response: &Self::Response) -> u64;

    /// Use [`Operations::call`].
    #[doc(hidden)]
    fn run(
        self,
        operations: &Operations,
        context: RequestContext,
    ) -> impl Future<Output = Outcome<Self::Response>> + Send;
}

/// The request of an RPC whose calls can share their admission and key lookup (ADR 104).
pub trait GroupedRpc: Rpc {
    /// Runs a call for each request, and returns the outcomes in the same order.
    fn run_each(
        requests: Vec<Self>,
        operations: &Operations,
        context: RequestContext,
    ) -> BoxFuture<'_, Vec<Outcome<<Self as Rpc>::Response>>>;
}

macro_rules! grouped {
    ($($name:ident $request:ident;)+) => {$(
        impl GroupedRpc for v1::$request {
            // Inline, so that it is compiled only where it is used.
            #[inline]
            fn run_each(
                requests: Vec<Self>,
                operations: &Operations,
                context: RequestContext,
            ) -> BoxFuture<'_, Vec<Outcome<<Self as Rpc>::Response>>> {
                let (gate, crypto) = (&operations.gate, &operations.crypto);
                Box::pin(gate.call_each::<op::$name, _>(crypto, context, requests))
            }
        }
    )+};
}

grouped! {
    Encrypt EncryptRequest;
    Decrypt DecryptRequest;
    Verify VerifyRequest;
    GenerateMac GenerateMacRequest;
    VerifyMac VerifyMacRequest;
}

/// An operation and the part of [`Operations`] that handles it.
pub(super) trait Routed:
    Operation<Request: Message + Default, Response: Message> + Declared
{
    type Handler: 'static;

    fn handler(operations: &Operations) -> &Self::Handler;
}

/// The RPCs of one service, except those that take a stream of requests.
pub(super) struct ServiceRpcs {
    pub(super) unary: &'static [EncodedRpc],
    pub(super) streams: &'static [EncodedStreamRpc],
}

/// A unary RPC whose messages are protobuf bytes, for front ends that pick the RPC at run time.
#[derive(Debug, Clone, Copy)]
pub struct EncodedRpc {
    /// Which RPC.
    pub method: Method,
    pub(super) start: for<'a> fn(&'a Operations, RequestContext, Bytes) -> Started<'a, Encoded>,
}

impl EncodedRpc {
    /// Returns all unary RPCs.
    pub fn all() -> impl Iterator<Item = Self> {
        SERVICES.iter().flat_map(|service| service.unary).copied()
    }

    /// Decodes a request and returns its call.
    ///
    /// # Errors
    /// When the bytes are not this RPC's request.
    pub fn call<'a>(
        &self,
        operations: &'a Operations,
        context: RequestContext,
        request: Bytes,
    ) -> Started<'a, Encoded> {
        (self.start)(operations, context, request)
    }
}

/// A server-streaming RPC whose messages are protobuf bytes.
#[derive(Clone, Copy)]
pub struct EncodedStreamRpc {
    /// Which RPC.
    pub method: Method,
    pub(super) start:
        for<'a> fn(&'a Operations, RequestContext, Bytes) -> Started<'a, Responses<Encoded>>,
}

impl EncodedStreamRpc {
    /// Returns all server-streaming RPCs.
    pub fn all() -> impl Iterator<Item = Self> {
        SERVICES.iter().flat_map(|service| service.streams).copied()
    }

    /// Decodes a request and returns the call that opens its stream.
    pub fn open<'a>(
        &self,
        operations: &'a Operations,
        context: RequestContext,
        request: Bytes,
    ) -> Started<'a, Responses<Encoded>> {
        (self.start)(operations, context, request)
    }
}

/// Starts a call on a pipeline that is compiled for its message types, and so boxes no message.
pub(super) fn start<R: Rpc>(
    operations: &Operations,
    context: RequestContext,
    request: Bytes,
) -> Started<'_, Encoded> {
    let call = operations.call(context, R::decode(request)?);
    Ok(Box::pin(call.map_ok(|(id, response)| (id, encode(&response)))))
}

/// As [`start`], for the request of an operation.
pub(super) fn start_typed<O: Operation<Request: Rpc>>(
    operations: &Operations,
    context: RequestContext,
    request: Bytes,
) -> Started<'_, Encoded> {
    start::<O::Request>(operations, context, request)
}

/// Starts a call on the pipeline that all management RPCs share.
pub(super) fn start_erased<O: Routed<Handler: Handle<O>>>(
    operations: &Operations,
    context: RequestContext,
    request: Bytes,
) -> Started<'_, Encoded> {
    let request = ErasedRequest::new::<O>(Message::decode(request)?);
    Ok(request.call(O::SPEC, operations, context))
}

/// Starts the call that opens a stream.
pub(super) fn start_stream<O: Routed<Handler: HandleStream<O>>>(
    operations: &Operations,
    context: RequestContext,
    request: Bytes,
) -> Started<'_, Responses<Encoded>> {
    let request: O::Request = Message::decode(request)?;
    let call = operations.gate.stream::<O, _>(O::handler(operations), context, request);
    Ok(Box::pin(
        call.map_ok(|(id, responses)| (id, responses.map_ok(|response| encode(&response)).boxed())),
    ))
}

fn encode(response: &impl Message) -> Encoded {
    Zeroizing::new(response.encode_to_vec())
}
