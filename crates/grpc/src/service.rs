//! Serves one path, and audits each request that ends without a call.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::server::{Grpc, StreamingService, UnaryService};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::Service;
use twinkeep_api::{EncodedRpc, EncodedStreamRpc, Operations, Rpc};
use twinkeep_pipeline::limits::REQUEST_BYTES_MAX;
use twinkeep_pipeline::{FrontEnd, RequestAudit};
use twinkeep_proto::{metadata, v1};

use super::context::{Endpoint, Sender};
use super::encoded::BytesCodec;
use super::status::respond;
use super::stream;

type Serving<'a> = BoxFuture<'a, http::Response<Body>>;

/// How the messages of a path are decoded.
#[derive(Clone, Copy)]
pub(super) enum Handler {
    Typed(for<'a> fn(&'a Operations, &'a Sender, http::Request<Body>) -> Serving<'a>),
    Unary(EncodedRpc),
    Stream(EncodedStreamRpc),
    Unknown,
}

#[derive(Clone)]
pub(super) struct PathService {
    pub(super) operations: Arc<Operations>,
    pub(super) name: Option<&'static str>,
    pub(super) handler: Handler,
}

impl PathService {
    async fn serve(self, mut request: http::Request<Body>) -> http::Response<Body> {
        let (operations, sender) = (&*self.operations, &Sender::take(&mut request));
        let response = self.handler.start(operations, sender, request).await;
        // A failure has its status in the headers, and a call always has a request id.
        let status = response.headers().get(Status::GRPC_STATUS);
        if let Some(code) = status.map(|code| Code::from_bytes(code.as_bytes()))
            && !response.headers().contains_key(metadata::REQUEST_ID)
        {
            let request = Box::new(RequestAudit::of_peer(FrontEnd::Grpc, sender.peer(), self.name));
            Box::pin(operations.gate().audit_request(&request, code)).await;
        }
        response
    }
}

impl<B> Service<http::Request<B>> for PathService
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        Box::pin(self.clone().serve(request.map(Body::new)).map(Ok))
    }
}

fn server<C: Codec>(codec: C) -> Grpc<C> {
    Grpc::new(codec).max_decoding_message_size(REQUEST_BYTES_MAX)
}

impl Handler {
    pub(super) const CRYPTO_STREAM: Self = Self::Typed(|operations, sender, request| {
        let endpoint = Endpoint { operations, sender, rpc: () };
        Box::pin(async move { server(ProstCodec::default()).streaming(endpoint, request).await })
    });

    /// Returns a handler that is compiled for the messages of one RPC.
    pub(super) fn typed<R: Rpc<Response: 'static>>() -> Self {
        Self::Typed(|operations, sender, request| {
            let endpoint = Endpoint { operations, sender, rpc: PhantomData::<R> };
            let mut server = server(ProstCodec::<R::Response, R>::default());
            Box::pin(async move { server.unary(endpoint, request).await })
        })
    }

    fn start<'a>(
        self,
        operations: &'a Operations,
        sender: &'a Sender,
        request: http::Request<Body>,
    ) -> Serving<'a> {
        match self {
            Self::Typed(start) => start(operations, sender, request),
            Self::Unary(rpc) => Box::pin(async move {
                server(BytesCodec).unary(Endpoint { operations, sender, rpc }, request).await
            }),
            Self::Stream(rpc) => Box::pin(async move {
                let endpoint = Endpoint { operations, sender, rpc };
                server(BytesCodec).server_streaming(endpoint, request).await
            }),
            Self::Unknown => Box::pin(async { Status::unimplemented("").into_http() }),
        }
    }
}

impl<'a, R: Rpc> UnaryService<R> for Endpoint<'a, PhantomData<R>> {
    type Response = R::Response;
    type Future = BoxFuture<'a, Result<Response<R::Response>, Status>>;

    fn call(&mut self, request: Request<R>) -> Self::Future {
        let (operations, (context, message)) = (self.operations, self.sender.split(request));
        Box::pin(operations.call(context, message).map(respond))
    }
}

impl<'a> StreamingService<v1::CryptoStreamRequest> for Endpoint<'a, ()> {
    type Response = v1::CryptoStreamResponse;
    type ResponseStream = stream::Driver;
    type Future = BoxFuture<'a, Result<Response<stream::Driver>, Status>>;

    fn call(&mut self, request: Request<Streaming<v1::CryptoStreamRequest>>) -> Self::Future {
        let (context, incoming) = self.sender.split(request);
        Box::pin(stream::open(self.operations, context, incoming))
    }
}
