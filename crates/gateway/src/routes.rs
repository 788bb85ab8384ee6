//! The routes, and the translation of one JSON call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get, post};
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use twinkeep_api::{EncodedRpc, Operations};
use twinkeep_core::external::ProxyPath;
use twinkeep_pipeline::Peer;
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

use crate::alibaba::Alibaba;
use crate::alibaba::openapi::body_error;
use crate::aws::{self, Aws};
use crate::client::LocalClient;
use crate::encoding::wiped;
use crate::error::Error;
use crate::http::{BodyError, check_repeated_headers, json_response, read_body};
use crate::json::{self, PATH_PREFIX, Schema, TIMEOUT_HEADER};
use crate::limits::{BODY_BYTES_MAX, BODY_TIMEOUT, REVOKED_BODY_BYTES_MAX};
use crate::signed_body::BodyReader;
use crate::{audit, openapi, routing, vault, xks};

const VERSION_TOO_LOW: &str = "the JSON API needs cluster version 9; upgrade all nodes, then run `twinkeep cluster raise-version`";

/// Built at the first request, so that it does not delay a node's start.
static OPENAPI: LazyLock<String> = LazyLock::new(|| openapi::document().to_string());

/// Whether the node serves keys, for `/readyz`. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    /// Returns the value.
    #[must_use]
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Sets it.
    pub fn set(&self, is_ready: bool) {
        self.0.store(is_ready, Ordering::Relaxed);
    }
}

/// Returns all routes. Each request must carry its sender in an `Arc<Peer>` extension, or it is
/// anonymous.
pub fn router(operations: &Arc<Operations>, readiness: Readiness) -> Router {
    let node = Arc::clone(operations);
    let (vault_api, is_ready) =
        (Arc::new(vault::VaultApi::new(operations)), Arc::clone(&readiness.0));
    let ready = move || async move {
        let stale = [(routing::STALE, if node.is_fresh() { "0" } else { "1" })];
        match (readiness.0.load(Ordering::Relaxed), node.records_https()) {
            (true, true) => (StatusCode::OK, stale, "ready\n"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, stale, "not ready\n"),
        }
    };
    let mut router = Router::new();
    let (aws, alibaba) = (Aws::new(operations), Alibaba::new(operations));
    let bodies = Arc::new(BodyReader::new());
    let root = move |request: Request| async move {
        match is_for_aws(request, &bodies).await {
            Ok((true, request)) => aws.serve(request).await,
            Ok((false, request)) => alibaba.serve(request).await,
            Err(error) => body_error(error),
        }
    };
    let node = Arc::clone(operations);
    let root = move |request: Request| async move { routing::serve(&node, request, root).await };
    router = router.route("/", any(root));
    for rpc in EncodedRpc::all() {
        let route =
            Arc::new(Route { operations: Arc::clone(operations), rpc, schemas: OnceLock::new() });
        let handler = move |request: Request| async move {
            let call = |request| route.call(request).map(Result::into_response);
            routing::serve(&route.operations, request, call).await
        };
        router = router.route(&format!("{PATH_PREFIX}{}", rpc.method.name), post(handler));
    }
    let refuse = |status, message: &'static str| {
        move || async move { Error::Request(status, ErrorReason::Unimplemented, message.to_owned()) }
    };
    let (node, not_found) = (
        Arc::clone(operations),
        refuse(
            StatusCode::NOT_FOUND,
            "no such path; calls are POST /v1/NAME, and /openapi.json lists them",
        ),
    );
    let fallback = move |request: Request| async move {
        if vault::is_call(&request) {
            let call = |request| vault_api.serve(request, is_ready.load(Ordering::Relaxed));
            return routing::serve(&node, request, call).await;
        }
        match request.uri().path().contains(ProxyPath::SUFFIX) {
            true => Box::pin(xks::serve(&node, request)).await,
            false => not_found().await.into_response(),
        }
    };
    let wrong_method =
        refuse(StatusCode::METHOD_NOT_ALLOWED, "calls use POST, and the other paths GET");
    router = router
        .fallback(fallback)
        .method_not_allowed_fallback(wrong_method)
        .layer(axum::middleware::from_fn_with_state(Arc::clone(operations), audit::layer));
    // These paths ignore credentials, and are not audited.
    router = router
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/openapi.json", get(async || json_response(StatusCode::OK, OPENAPI.as_str())))
        .method_not_allowed_fallback(wrong_method);
    // Without this, axum builds a service from the handler for every request.
    router.with_state(())
}

/// Tells whether a request to `/` is for AWS's APIs or Alibaba's. AssumeRoleWithWebIdentity has no
/// header of its own, so the body of an unsigned request decides.
async fn is_for_aws(request: Request, bodies: &BodyReader) -> Result<(bool, Request), BodyError> {
    let is_aws = aws::is_call(request.headers());
    if is_aws
        || request.headers().contains_key(AUTHORIZATION)
        || request.headers().contains_key("x-kms-apiname")
    {
        return Ok((is_aws, request));
    }
    let (head, body) = request.into_parts();
    let source = head.extensions.get::<Arc<Peer>>().and_then(|peer| Some(peer.remote?.ip()));
    let body = bodies.read(body, source).await?;
    Ok((aws::is_sts_form(&head, &body), Request::from_parts(head, Body::from(body))))
}

struct Route {
    operations: Arc<Operations>,
    rpc: EncodedRpc,
    /// Of the request and the response, from the first call on.
    schemas: OnceLock<[Schema; 2]>,
}

impl Route {
    async fn call(&self, request: Request) -> Result<Response, Error> {
        if !self.operations.records_https() {
            return Err(Error::Request(
                StatusCode::BAD_REQUEST,
                ErrorReason::ClusterVersionTooLow,
                VERSION_TOO_LOW.to_owned(),
            ));
        }
        let [input, output] = self.schemas.get_or_init(|| {
            let descriptor = json::descriptor(self.rpc.method);
            [descriptor.input(), descriptor.output()].map(Schema::of)
        });
        let (mut head, body) = request.into_parts();
        check_repeated_headers(&head.headers, &["authorization", "content-type", TIMEOUT_HEADER])
            .map_err(invalid)?;
        let peer: Arc<Peer> = head.extensions.remove().unwrap_or_default();
        let peer = match head.headers.get(AUTHORIZATION) {
            Some(header) => Arc::new(
                Peer::clone(&peer)
                    .with_authorization(Some(header.as_bytes()), head.extensions.get()),
            ),
            None => peer,
        };
        audit::note(&head, |notes| {
            (notes.peer, notes.operation) = (Some(Arc::clone(&peer)), Some(self.rpc.method.name));
        });
        let message = if self.rpc.method == twinkeep_proto::v1::method::LOGIN {
            let body = read_body(body, crate::limits::VAULT_AUTH_BODY_BYTES_MAX).await;
            let body = body.map_err(|_| {
                invalid("the body of a login is incomplete or over the limit of 32 KiB".to_owned())
            })?;
            check_content_type(&head.headers)?;
            json::to_protobuf(input, &body).map_err(invalid)?
        } else if self.operations.accepts(&peer).await {
            let body = read(body).await?;
            check_content_type(&head.headers)?;
            json::to_protobuf(input, &body).map_err(invalid)?
        } else if self.operations.gate().knows(&peer) {
            // The call will be refused, and its record names the key.
            let body = read_body(body, REVOKED_BODY_BYTES_MAX).await.unwrap_or_default();
            json::to_protobuf(input, &body).unwrap_or_default()
        } else {
            // The call will be refused and audited. A stranger's body gets no memory.
            Vec::new()
        };
        let trace = head.headers.get("traceparent").and_then(|value| value.to_str().ok());
        let client = LocalClient::new(&self.operations, peer)
            .with_report(&head.extensions)
            .with_timeout(call_timeout(&head.headers)?)
            .with_trace(trace);
        let (id, response) = client
            .call_encoded(&self.rpc, wiped(message))
            .await
            .map_err(|_| invalid("the request cannot be decoded".to_owned()))?
            .map_err(Error::Call)?;
        let body = json::from_protobuf(output, &response).ok_or_else(|| {
            tracing::error!(request = %id, "a response cannot be written as JSON");
            Error::Request(
                StatusCode::INTERNAL_SERVER_ERROR,
                ErrorReason::Internal,
                format!("the service failed; request id {id}"),
            )
        })?;
        let mut response = json_response(StatusCode::OK, wiped(body));
        response.headers_mut().insert(
            metadata::REQUEST_ID,
            HeaderValue::try_from(id.to_string()).expect("an id is ASCII"),
        );
        Ok(response)
    }
}

fn invalid(message: String) -> Error {
    Error::Request(StatusCode::BAD_REQUEST, ErrorReason::InvalidField, message)
}

/// A browser sends this type to another origin only after a CORS preflight, which fails here. A web
/// page therefore cannot make calls with a client certificate that the browser holds.
fn check_content_type(headers: &HeaderMap) -> Result<(), Error> {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    if given.is_some_and(|given| given.trim().eq_ignore_ascii_case("application/json")) {
        return Ok(());
    }
    let message = "send the header `Content-Type: application/json`; curl's --json does".to_owned();
    Err(Error::Request(StatusCode::UNSUPPORTED_MEDIA_TYPE, ErrorReason::InvalidField, message))
}

fn call_timeout(headers: &HeaderMap) -> Result<Option<Duration>, Error> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else { return Ok(None) };
    let ms = value.to_str().ok().and_then(|text| text.parse().ok()).filter(|ms| *ms > 0);
    let ms = ms.ok_or_else(|| {
        invalid(format!("{TIMEOUT_HEADER} must be a positive number of milliseconds"))
    })?;
    Ok(Some(Duration::from_millis(ms)))
}

async fn read(body: Body) -> Result<Bytes, Error> {
    match read_body(body, BODY_BYTES_MAX).await {
        Ok(whole) => Ok(whole),
        Err(BodyError::TooLarge) => {
            let message =
                format!("the body is over the limit of {BODY_BYTES_MAX} bytes; split the request");
            Err(Error::Request(
                StatusCode::PAYLOAD_TOO_LARGE,
                ErrorReason::RequestTooLarge,
                message,
            ))
        }
        Err(BodyError::Incomplete) => Err(invalid("the body is incomplete".to_owned())),
        Err(BodyError::TimedOut) => {
            let message = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
            Err(Error::Request(StatusCode::REQUEST_TIMEOUT, ErrorReason::DeadlineExceeded, message))
        }
    }
}
