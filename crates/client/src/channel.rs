//! A connection to one node, which adds the bearer token to its requests.

use std::sync::Arc;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::transport;
use tower::Service;
use twinkeep_proto::v1::method::LOGIN;

use crate::credentials::Token;

#[derive(Clone, Debug)]
pub(crate) struct Channel {
    inner: transport::Channel,
    token: Option<Arc<Token>>,
}

impl Channel {
    pub(crate) const fn new(inner: transport::Channel, token: Option<Arc<Token>>) -> Self {
        Self { inner, token }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = <transport::Channel as Service<Request<Body>>>::Response;
    type Error = transport::Error;
    type Future = <transport::Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // A login has its own proof, and usually replaces a token that is no longer valid.
        if let Some(header) = self.token.as_ref().and_then(|token| token.header())
            && request.uri().path() != LOGIN.path
        {
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        self.inner.call(request)
    }
}
