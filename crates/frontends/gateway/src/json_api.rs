//! The JSON API: the translation of one call.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use twinkeep_api::{EncodedRpc, Operations, Rpc};
use twinkeep_pipeline::{Peer, may_scan};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::{self, ErrorReason, method};

use crate::audit;
use crate::client::{LocalClient, Outcome};
use crate::encoding::wiped;
use crate::error::Error;
use crate::http::{BodyError, check_repeated_headers, json_response, read_body, read_large_body};
use crate::json::{self, FromJson, Schema, TIMEOUT_HEADER, ToJson};
use crate::limits::{BODY_BYTES_MAX, BODY_TIMEOUT, REVOKED_BODY_BYTES_MAX};

/// The outcome of a call, with its response as JSON if that could be written.
type Written = Outcome<Option<Vec<u8>>>;

/// Starts a call without encoding its messages, unless the general parser must read the body.
type StartTyped =
    for<'a> fn(LocalClient<'a>, &'a [Schema; 2], &[u8]) -> Option<BoxFuture<'a, Written>>;

const TYPED: [(method::Method, StartTyped); 10] = [
    typed::<v1::EncryptRequest>(),
    typed::<v1::DecryptRequest>(),
    typed::<v1::ReEncryptRequest>(),
    typed::<v1::GenerateDataKeyRequest>(),
    typed::<v1::GenerateDataKeyWithoutPlaintextRequest>(),
    typed::<v1::SignRequest>(),
    typed::<v1::VerifyRequest>(),
    typed::<v1::GenerateMacRequest>(),
    typed::<v1::VerifyMacRequest>(),
    typed::<v1::GenerateRandomRequest>(),
];

const fn typed<R: Rpc<Response: ToJson> + FromJson>() -> (method::Method, StartTyped) {
    (R::METHOD, |client, [input, output], body| {
        let call = client.call(R::from_json(input, body)?);
        Some(Box::pin(call.map_ok(move |(id, response)| (id, response.to_json(output)))))
    })
}

/// The path of one RPC.
pub(crate) struct Route {
    rpc: EncodedRpc,
    start_typed: Option<StartTyped>,
    /// Of the request and the response, from the first call on.
    schemas: OnceLock<Arc<[Schema; 2]>>,
}

impl Route {
    pub(crate) fn new(rpc: EncodedRpc) -> Self {
        let typed = TYPED.iter().find(|(method, _)| *method == rpc.method);
        Self { rpc, start_typed: typed.map(|(_, start)| *start), schemas: OnceLock::new() }
    }

    pub(crate) async fn call(
        &self,
        operations: &Arc<Operations>,
        request: Request,
    ) -> Result<Response, Error> {
        let schemas = self.schemas.get_or_init(|| {
            let descriptor = json::descriptor(self.rpc.method);
            Arc::new([descriptor.input(), descriptor.output()].map(Schema::of))
        });
        let [input, output] = &**schemas;
        let (head, body) = request.into_parts();
        check_repeated_headers(&head.headers, &["authorization", "content-type", TIMEOUT_HEADER])
            .map_err(invalid)?;
        let peer: Arc<Peer> = head.extensions.get().cloned().unwrap_or_default();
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
        let message = if self.rpc.method == method::LOGIN {
            let body = read_body(body, crate::limits::VAULT_AUTH_BODY_BYTES_MAX).await;
            let body = body.map_err(|_| {
                invalid("the body of a login is incomplete or over the limit of 32 KiB".to_owned())
            })?;
            check_content_type(&head.headers)?;
            json::to_protobuf(input, &body).map_err(invalid)?
        } else if operations.accepts(&peer).await {
            let body = read(body, &head).await?;
            check_content_type(&head.headers)?;
            let typed = self.start_typed.and_then(|start| {
                start(client(operations, Arc::clone(&peer), &head).ok()?, schemas, &body)
            });
            if let Some(call) = typed {
                return respond(call.await);
            }
            json::to_protobuf(input, &body).map_err(invalid)?
        } else if operations.gate().knows(&peer) {
            // The call will be refused, and its record names the key.
            let body = read_body(body, REVOKED_BODY_BYTES_MAX).await.unwrap_or_default();
            json::to_protobuf(input, &body).unwrap_or_default()
        } else {
            // The call will be refused and audited. A stranger's body gets no memory.
            Vec::new()
        };
        let (rpc, message) = (self.rpc, wiped(message));
        if !may_scan(rpc.method) {
            return call_encoded(operations, peer, &head, &rpc, message, output).await;
        }
        // Writing a page as JSON costs more than reading it, so that moves with the call.
        let (node, schemas) = (Arc::clone(operations), Arc::clone(schemas));
        let call =
            async move { call_encoded(&node, peer, &head, &rpc, message, &schemas[1]).await };
        operations.gate().movable(Box::pin(call)).await
    }
}

async fn call_encoded(
    operations: &Operations,
    peer: Arc<Peer>,
    head: &Parts,
    rpc: &EncodedRpc,
    message: Bytes,
    output: &Schema,
) -> Result<Response, Error> {
    let outcome = client(operations, peer, head)?
        .call_encoded(rpc, message)
        .await
        .map_err(|_| invalid("the request cannot be decoded".to_owned()))?;
    if outcome.is_ok() && rpc.method == method::LOGIN {
        crate::http::set_authenticated(&head.extensions);
    }
    respond(outcome.map(|(id, response)| (id, json::from_protobuf(output, &response))))
}

fn client<'a>(
    operations: &'a Operations,
    peer: Arc<Peer>,
    head: &Parts,
) -> Result<LocalClient<'a>, Error> {
    Ok(LocalClient::new(operations, peer)
        .with_report(&head.extensions)
        .with_timeout(call_timeout(&head.headers)?)
        .with_trace(head.headers.get("traceparent").and_then(|value| value.to_str().ok())))
}

fn respond(outcome: Written) -> Result<Response, Error> {
    let (id, body) = outcome.map_err(Error::Call)?;
    let body = body.ok_or_else(|| {
        tracing::error!(request = %id, "a response cannot be written as JSON");
        Error::Request(
            StatusCode::INTERNAL_SERVER_ERROR,
            ErrorReason::Internal,
            format!("the service failed; request id {id}"),
        )
    })?;
    let mut response = json_response(StatusCode::OK, wiped(body));
    response.headers_mut().insert(
        const { HeaderName::from_static(metadata::REQUEST_ID) },
        HeaderValue::try_from(id.to_string()).expect("an id is ASCII"),
    );
    Ok(response)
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

async fn read(body: Body, head: &Parts) -> Result<Bytes, Error> {
    match read_large_body(body, BODY_BYTES_MAX, &head.extensions).await {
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
