//! Alibaba Cloud's instance API, `dkms-gcs-0.2`: protobuf over HTTPS, signed with a client key.
//!
//! Each request becomes one RPC of the client key's access point. A TLS client certificate is
//! ignored.

mod algorithm;
mod blob;
mod calls;
mod error;
mod messages;
mod protocol;
mod signature;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use prost::Message as _;
use twinkeep_api::Operations;
use twinkeep_net::ConnectInfo;
use twinkeep_pipeline::Principal;

use self::calls::{Api, Call};
use self::error::{Code, Error};
use self::protocol::{API_NAME, PROTOBUF, header};
use self::signature::Claim;
use crate::audit;
use crate::client::{peer_as, rpc_named, signer_as};
use crate::http::{BodyError, check_repeated_headers, read_body};
use crate::limits::IDLE_TIMEOUT;

/// Largest request body. The largest plaintext and `Aad` fit.
const BODY_BYTES_MAX: usize = 128 << 10;
/// Largest body that is kept without a valid signature, to name the key in the refusal's audit
/// record.
const UNSIGNED_BODY_BYTES_MAX: usize = 4 << 10;

/// Tells whether a request is for the instance API.
pub(crate) fn is_call(headers: &HeaderMap) -> bool {
    headers.contains_key(API_NAME)
}

/// Responds to a request. Every error has a protobuf body, because the SDKs cannot read any other.
pub(crate) async fn serve(operations: &Operations, request: Request) -> Response {
    let (head, body) = request.into_parts();
    call(operations, &head, body).await.unwrap_or_else(|error| {
        audit::note(&head, |notes| {
            let name = header(&head.headers, API_NAME);
            let rpc = Api::named(name).and_then(|_| rpc_named(name.trim_start_matches("Advance")));
            notes.operation = rpc.map(|rpc| rpc.method.name);
            notes.is_unsupported = rpc.is_none();
        });
        error.into_response()
    })
}

/// Runs the parsers on arbitrary bytes, for fuzzing: as header lines, as a Decrypt request, and as
/// a ciphertext.
#[doc(hidden)]
pub fn parse_all(bytes: &[u8]) {
    let line = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(&value[1..]).ok()?))
    };
    let headers = bytes.split(|byte| *byte == b'\n').filter_map(line).take(100).collect();
    drop(Claim::of(&headers, 0));
    drop(blob::join(b"", Bytes::copy_from_slice(bytes)));
    if let Ok(request) = messages::DecryptRequest::decode(bytes) {
        drop(algorithm::cipher(&request.algorithm, &request.padding_mode));
        drop(blob::join(&request.iv, request.ciphertext_blob));
    }
}

async fn call(operations: &Operations, head: &Parts, body: Body) -> Result<Response, Error> {
    check_repeated_headers(&head.headers, &["authorization", "content-", "date", "x-kms-"])
        .map_err(|problem| Code::InvalidParam.because(problem))?;
    let signer = Claim::of(&head.headers, operations.directory().unix_ms())
        .and_then(|claim| claim.verify(operations));
    if let Ok(principal) = &signer {
        signer_as(principal.clone(), head);
        crate::http::set_authenticated(&head.extensions);
    }
    let body = match signer {
        Ok(_) => read(body, BODY_BYTES_MAX).await?,
        Err(_) => read(body, UNSIGNED_BODY_BYTES_MAX).await.unwrap_or_default(),
    };
    let api = api(head)?;
    let call_as = |principal| Call {
        operations,
        api,
        headers: &head.headers,
        extensions: &head.extensions,
        peer: Arc::new(peer_as(principal, head)),
    };
    match signer
        .and_then(|principal| signature::check_body(&head.headers, &body).map(|()| principal))
    {
        Ok(principal) => {
            if let Some(connection) = head.extensions.get::<ConnectInfo>() {
                connection.keep_for(2 * IDLE_TIMEOUT);
            }
            let call = call_as(principal);
            call.check_key_version()?;
            call.run(body).await
        }
        Err(error) if error.code == Code::Unavailable => Err(error),
        Err(error) => {
            // The operation layer refuses and audits the call. An empty body always gets that far.
            let refused =
                call_as(Principal::Rejected("the client key's signature was not accepted"));
            for body in [body, Bytes::new()] {
                if let Err(Error { request: request @ Some(_), .. }) = refused.run(body).await {
                    return Err(Error { request, ..error });
                }
            }
            Err(error)
        }
    }
}

fn api(head: &Parts) -> Result<Api, Error> {
    let [name, version, content_type] =
        [API_NAME, "x-kms-apiversion", "content-type"].map(|name| header(&head.headers, name));
    if head.method != Method::POST || head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(Code::InvalidParameter.because("send POST / without a query"));
    }
    if version != "dkms-gcs-0.2" {
        return Err(Code::InvalidApiVersion
            .because(format!("The ApiVersion \"{version:.64}\" is invalid.")));
    }
    if !content_type.eq_ignore_ascii_case(PROTOBUF) {
        return Err(Code::InvalidContentType
            .because(format!("Content-Type \"{content_type:.64}\" is unsupported.")));
    }
    Api::named(name).ok_or_else(|| {
        Code::InvalidApiName.because(format!("The ApiName \"{name:.64}\" is invalid."))
    })
}

async fn read(body: Body, bytes_max: usize) -> Result<Bytes, Error> {
    match read_body(body, bytes_max).await {
        Ok(whole) => Ok(whole),
        Err(BodyError::TooLarge) => Err(Code::TooLarge.because(format!(
            "the body is over the limit of {bytes_max} bytes; encrypt large data with a data key, \
             or sign its digest"
        ))),
        Err(BodyError::Incomplete | BodyError::TimedOut) => {
            Err(Code::InvalidParameter.because("the body is incomplete or did not arrive in time"))
        }
    }
}
