//! Passes each request to its front end.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_LENGTH};
use http::{Method, StatusCode};
use twinkeep_api::{EncodedRpc, Operations};
use twinkeep_core::external::ProxyPath;
use twinkeep_net::budget::Budget;
use twinkeep_proto::v1::ErrorReason;

use crate::alibaba::Alibaba;
use crate::alibaba::openapi::body_error;
use crate::aws::{self, Aws};
use crate::error::Error;
use crate::http::{BodyError, json_response, read_signed_body};
use crate::json::PATH_PREFIX;
use crate::json_api::Route;
use crate::readiness::Readiness;
use crate::vault::VaultApi;
use crate::{audit, openapi, routing, vault, xks};

/// Built at the first request, so that it does not delay a node's start.
static OPENAPI: LazyLock<String> = LazyLock::new(|| openapi::document().to_string());

/// Returns all routes. Each request must carry its sender in an `Arc<Peer>` extension, or it is
/// anonymous.
pub fn router(operations: &Arc<Operations>, readiness: Readiness) -> Router {
    Router(Arc::new(FrontEnds {
        operations: Arc::clone(operations),
        readiness,
        budget: Budget::for_callers(operations.gate().ledger()),
        json: EncodedRpc::all().map(|rpc| (rpc.method.name, Route::new(rpc))).collect(),
        aws: Aws::new(operations),
        alibaba: Alibaba::new(operations),
        vault: VaultApi::new(operations),
    }))
}

/// The service of the HTTPS listener. Clones share their state.
#[derive(Clone)]
pub struct Router(Arc<FrontEnds>);

impl Router {
    pub(crate) fn budget(&self) -> &Budget {
        &self.0.budget
    }

    pub(crate) fn operations(&self) -> &Operations {
        &self.0.operations
    }

    pub(crate) async fn respond(self, request: Request) -> Response {
        let is_head = request.method() == Method::HEAD;
        let mut response = match self.0.status_page(&request) {
            Some(page) if is_head || request.method() == Method::GET => page,
            Some(_) => wrong_method("GET,HEAD"),
            None => {
                audit::serve(&self.0.operations, request, |request| self.0.start(request)).await
            }
        };
        if is_head && let Some(length) = std::mem::take(response.body_mut()).size_hint().exact() {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        response
    }
}

impl<B> tower::Service<http::Request<B>> for Router
where
    B: HttpBody<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        Box::pin(self.clone().respond(request.map(Body::new)).map(Ok))
    }
}

struct FrontEnds {
    operations: Arc<Operations>,
    readiness: Readiness,
    budget: Budget,
    /// By the RPC's name.
    json: HashMap<&'static str, Route>,
    aws: Arc<Aws>,
    alibaba: Alibaba,
    vault: VaultApi,
}

impl FrontEnds {
    /// These paths ignore credentials, and are not audited.
    fn status_page(&self, request: &Request) -> Option<Response> {
        Some(match request.uri().path() {
            "/healthz" => "ok\n".into_response(),
            "/readyz" => {
                let stale = [(routing::STALE, if self.operations.is_fresh() { "0" } else { "1" })];
                let (status, text) = self.readiness.response(request.uri());
                (status, stale, text).into_response()
            }
            "/openapi.json" => json_response(StatusCode::OK, OPENAPI.as_str()),
            _ => return None,
        })
    }

    /// Each front end has its own box, so that a request does not pay for the largest future.
    fn start(&self, request: Request) -> BoxFuture<'_, Response> {
        let (node, path) = (&self.operations, request.uri().path());
        if path == "/" {
            Box::pin(routing::serve(node, request, |request| self.serve_root(request)))
        } else if let Some(route) =
            path.strip_prefix(PATH_PREFIX).and_then(|rpc| self.json.get(rpc))
        {
            if request.method() != Method::POST {
                return Box::pin(async { wrong_method("POST") });
            }
            let call = move |request| route.call(node, request).map(Result::into_response);
            Box::pin(routing::serve(node, request, call))
        } else if vault::is_call(&request) {
            let call = move |request| self.vault.serve(request, self.readiness.get());
            Box::pin(routing::serve(node, request, call))
        } else if path.contains(ProxyPath::SUFFIX) {
            Box::pin(xks::serve(node, request))
        } else {
            let message = "no such path; calls are POST /v1/NAME, and /openapi.json lists them";
            Box::pin(async move { unimplemented(StatusCode::NOT_FOUND, message).into_response() })
        }
    }

    async fn serve_root(&self, request: Request) -> Response {
        match is_for_aws(request).await {
            Ok((true, request)) => self.aws.serve(request).await,
            Ok((false, request)) => Box::pin(self.alibaba.serve(request)).await,
            Err(error) => body_error(error),
        }
    }
}

fn unimplemented(status: StatusCode, message: &str) -> Error {
    Error::Request(status, ErrorReason::Unimplemented, message.to_owned())
}

fn wrong_method(allowed: &'static str) -> Response {
    let message = "calls use POST, and the other paths GET";
    ([(ALLOW, allowed)], unimplemented(StatusCode::METHOD_NOT_ALLOWED, message)).into_response()
}

/// Tells whether a request to `/` is for AWS's APIs or Alibaba's. AssumeRoleWithWebIdentity has no
/// header of its own, so the body of an unsigned request decides.
async fn is_for_aws(request: Request) -> Result<(bool, Request), BodyError> {
    let is_aws = aws::is_call(request.headers());
    if is_aws
        || request.headers().contains_key(AUTHORIZATION)
        || request.headers().contains_key("x-kms-apiname")
    {
        return Ok((is_aws, request));
    }
    let (head, body) = request.into_parts();
    let body = read_signed_body(body, &head.extensions).await?;
    Ok((aws::is_sts_form(&head, &body), Request::from_parts(head, Body::from(body))))
}
