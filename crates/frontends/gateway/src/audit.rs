//! Gives every request with a known credential an audit record. [`serve`] wraps all routes, and
//! records each request that made no call, whichever front end responded to it.

use std::error::Error;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::request::Parts;
use http::{Extensions, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use tonic::Code;
use twinkeep_api::Operations;
use twinkeep_pipeline::{Credentials, FrontEnd, Peer, Principal, RequestAudit, RequestNotes};
use zeroize::Zeroizing;

/// Returns the audit state of a request.
pub(crate) fn of(request: &Extensions) -> Option<&Arc<RequestAudit>> {
    request.get()
}

/// Adds to the record that a request gets if it is refused before its call.
pub(crate) fn note(head: &Parts, note: impl FnOnce(&mut RequestNotes)) {
    if let Some(audit) = of(&head.extensions) {
        audit.note(note);
    }
}

/// Runs a front end, and records its request unless that made a call.
pub(crate) async fn serve<F: Future<Output = Response>>(
    operations: &Operations,
    mut request: Request,
    front_end: impl FnOnce(Request) -> F,
) -> Response {
    let audit = Arc::new(RequestAudit::new(FrontEnd::Https, credentials(&request)));
    request.extensions_mut().insert(Arc::clone(&audit));
    let _on_disconnect = OnDisconnect(operations, &audit);
    let watched = Arc::clone(&audit);
    let on_error = move |error: axum::Error| {
        watched.note(|notes| notes.is_abandoned = !is_malformed(&error));
        error
    };
    let response = front_end(request.map(|body| Body::new(body.map_err(on_error)))).await;
    if !audit.is_settled() {
        let code = audit.note(|notes| outcome(response.status(), notes));
        Box::pin(operations.gate().audit_request(&audit, code)).await;
    }
    response
}

/// Tells whether a body failed because of its HTTP/1.1 framing. That client gets a response.
fn is_malformed(error: &(dyn Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |cause| (*cause).source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    kinds.any(|kind| matches!(kind, io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData))
}

/// A client can learn whether its token is accepted without finishing its request: only then does
/// the node wait for the body.
struct OnDisconnect<'a>(&'a Operations, &'a RequestAudit);

impl Drop for OnDisconnect<'_> {
    fn drop(&mut self) {
        self.0.gate().audit_request_now(self.1, None);
    }
}

/// Returns a function that finds a request's credentials, wherever any of the APIs has them.
fn credentials(request: &Request) -> impl FnOnce() -> Credentials + Send + use<> {
    fn text(value: &Option<HeaderValue>) -> Option<&str> {
        value.as_ref()?.to_str().ok()
    }
    let connection: Arc<Peer> = request.extensions().get().cloned().unwrap_or_default();
    let [authorization, token, client_key] =
        ["authorization", "x-vault-token", "x-kms-acccesskeyid"]
            .map(|name| request.headers().get(name).cloned());
    let uri = request.uri().clone();
    move || {
        let bearer = |header: &str| {
            let peer = Peer { principal: Principal::Anonymous, ..Peer::clone(&connection) };
            Arc::new(peer.with_authorization(Some(header.as_bytes()), None))
        };
        let token = text(&token).map(|token| bearer(&Zeroizing::new(["Bearer ", token].concat())));
        let bearers = token.into_iter().chain(text(&authorization).map(bearer)).collect();
        let scope =
            text(&authorization).and_then(|header| Some(header.split_once("Credential=")?.1));
        let in_query = access_key_param(uri.query().unwrap_or_default().as_bytes());
        let ids = [text(&client_key), scope, in_query.as_deref()].into_iter().flatten();
        let key_ids = ids.filter_map(|id| id.split(['/', ',']).next()).map(str::to_owned).collect();
        Credentials { connection, bearers, key_ids }
    }
}

/// Finds the AccessKey in the parameters of a query or form.
pub(crate) fn access_key_param(form: &[u8]) -> Option<String> {
    form_urlencoded::parse(form)
        .find(|(name, _)| name == "AccessKeyId" || name == "X-Amz-Credential")
        .map(|(_, id)| id.into_owned())
}

fn outcome(status: StatusCode, notes: &RequestNotes) -> Code {
    match status.as_u16() {
        _ if notes.is_abandoned => Code::Cancelled,
        ..=399 => Code::Ok,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        _ if notes.is_unsupported => Code::Unimplemented,
        404 if notes.operation.is_some() => Code::NotFound,
        404 | 405 | 501 => Code::Unimplemented,
        408 => Code::DeadlineExceeded,
        412 | 428 => Code::FailedPrecondition,
        413 | 429 => Code::ResourceExhausted,
        500 => Code::Internal,
        502.. => Code::Unavailable,
        _ => Code::InvalidArgument,
    }
}
