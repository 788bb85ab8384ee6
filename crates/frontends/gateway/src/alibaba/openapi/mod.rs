//! Alibaba Cloud KMS's OpenAPI, version 2016-01-20: parameters in a query string or form, signed
//! with an AccessKey, and JSON responses.
//!
//! Each action becomes one or more RPCs of the caller that owns the AccessKey. [`ACTIONS`] lists
//! them.

mod actions;
mod cursors;
mod error;
mod listing;
mod nonces;
mod paging;
mod params;
mod session;
mod signature;
mod values;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::request::Parts;
use http::{Method, StatusCode};
use twinkeep_api::Operations;
use twinkeep_net::ConnectInfo;
use twinkeep_pipeline::{Principal, SignatureError};

use self::actions::table;
pub use self::actions::table::{ACTIONS, UNSUPPORTED};
use self::cursors::Cursors;
use self::error::{Code, Error, Refusal, Reply};
use self::nonces::{CLOCK_SKEW_MAX_S, Nonces};
use self::params::Params;
pub use self::session::Action;
use self::session::Session;
use self::signature::Claim;
use crate::audit;
use crate::client::{Kind, signer_as};
use crate::detached::Detached;
use crate::http::{BodyError, check_repeated_headers, json_response};
use crate::json::from_object;
use crate::limits::{KEEP_SIGNED_CONNECTION, SIGNED_BODY_BYTES_MAX};

const VERSION: &str = "2016-01-20";
const NONCES_MAX: usize = 1_000_000;

/// Tells whether a request is well-formed and signed with this secret, whatever its time and nonce
/// are.
#[must_use]
pub fn is_signed(head: &Parts, body: &[u8], secret: &[u8]) -> bool {
    Params::parse(head.uri.query().unwrap_or_default(), body).is_ok_and(|params| {
        Claim::of(head, &params, body).is_ok_and(|claim| claim.signature.matches_secret(secret))
    })
}

/// The OpenAPI of one node.
pub(super) struct OpenApi {
    nonces: Nonces,
    cursors: Cursors,
}

/// Returns the response to a request whose body could not be read.
pub(crate) fn body_error(error: BodyError) -> Response {
    let error = match error {
        BodyError::TimedOut => Code::UNAVAILABLE.with("the body did not arrive in time"),
        BodyError::TooLarge | BodyError::Incomplete => Code::INVALID.with(format!(
            "the body is incomplete or over the limit of {SIGNED_BODY_BYTES_MAX} bytes"
        )),
    };
    error.into_response()
}

impl OpenApi {
    pub(super) fn new() -> Self {
        Self { nonces: Nonces::new(NONCES_MAX), cursors: Cursors::default() }
    }

    pub(super) async fn serve(
        self: Arc<Self>,
        operations: &Arc<Operations>,
        request: Request,
    ) -> Response {
        let (head, body) = request.into_parts();
        let body = match crate::http::read_signed_body(body, &head.extensions).await {
            Ok(body) => body,
            Err(error) => return body_error(error),
        };
        let (operations, task) = (Arc::clone(operations), Detached::of(&head.extensions, &body));
        let running = Box::pin(async move {
            let params = parse(&head, &body);
            if !params.as_ref().is_ok_and(|params| is_read(&head, params)) {
                return self.respond(&operations, &head, &body, params).await;
            }
            // The parameters borrow from the request, which may move to another thread.
            drop(params);
            let gate = Arc::clone(operations.gate());
            let read =
                async move { self.respond(&operations, &head, &body, parse(&head, &body)).await };
            gate.movable(Box::pin(read)).await
        });
        let response = task.run(running).await;
        response.unwrap_or_else(|| Code::INTERNAL.with("the service failed").into_response())
    }

    async fn respond(
        &self,
        operations: &Operations,
        head: &Parts,
        body: &[u8],
        params: Result<Params<'_>, Error>,
    ) -> Response {
        let reply = match params {
            Ok(params) => self.reply(operations, head, body, params).await,
            Err(error) => Err(error),
        };
        if reply.as_ref().is_err_and(|error| error.request.is_none()) {
            note_refusal(head, body);
        }
        match reply {
            Ok(reply) => json_response(StatusCode::OK, from_object(&reply)),
            Err(error) => error.into_response(),
        }
    }

    async fn reply(
        &self,
        operations: &Operations,
        head: &Parts,
        body: &[u8],
        params: Params<'_>,
    ) -> Reply {
        let verified =
            Claim::of(head, &params, body).and_then(|claim| self.authenticate(operations, &claim));
        let principal = verified.clone().unwrap_or_else(|(_, why)| Principal::Rejected(why));
        let peer = signer_as(principal, head);
        let action = table::find(signature::common(head, &params, "x-acs-action", "Action")?)?;
        let mut session = Session::new(operations, &self.cursors, peer, action);
        session.client = session.client.with_report(&head.extensions);
        match verified {
            Ok(_) => {}
            Err((Code::UNAVAILABLE, why)) => return Err(Code::UNAVAILABLE.with(why)),
            Err(refusal) => {
                note_refusal(head, body);
                return Err(session.refuse(refusal).await);
            }
        }
        if let Some(connection) = head.extensions.get::<ConnectInfo>() {
            connection.keep_for(KEEP_SIGNED_CONNECTION);
        }
        if signature::common(head, &params, "x-acs-version", "Version")? != VERSION {
            return Err(Code::VERSION.with(format!("Version must be {VERSION}")));
        }
        if params.get("Format").is_some_and(|format| !format.eq_ignore_ascii_case("JSON")) {
            return Err(Code::UNSUPPORTED.with("Format must be JSON"));
        }
        params.check_known(action.name, action.params)?;
        session.run(&params).await
    }

    fn authenticate(
        &self,
        operations: &Operations,
        claim: &Claim<'_>,
    ) -> Result<Principal, Refusal> {
        const UNKNOWN: Refusal = (Code::ACCESS_KEY, "the AccessKey does not exist or is revoked");
        let now_s = operations.directory().unix_ms() / 1000;
        if now_s.abs_diff(claim.unix_s) > CLOCK_SKEW_MAX_S {
            return Err((
                Code::TIMESTAMP,
                "the request's time is more than 15 minutes from the node's; check both clocks",
            ));
        }
        let id = claim.access_key_id.parse().map_err(|_| UNKNOWN)?;
        match operations.directory().authenticate(&id, &claim.signature) {
            Err(SignatureError::Unavailable) => {
                Err((Code::UNAVAILABLE, "this node is sealed or has no leader; call another node"))
            }
            Ok(signed) => {
                self.nonces.insert(claim.access_key_id, claim.nonce, claim.unix_s, now_s)?;
                Ok(Principal::AccessKey(signed))
            }
            Err(SignatureError::Mismatch) => Err((
                Code::SIGNATURE,
                "the signature does not match; check the AccessKey secret, and that no proxy \
                 changes the request",
            )),
            Err(SignatureError::Unknown) => Err(UNKNOWN),
        }
    }
}

fn parse<'a>(head: &'a Parts, body: &'a [u8]) -> Result<Params<'a>, Error> {
    if head.method != Method::GET && head.method != Method::POST {
        return Err(Code::HTTP_METHOD.with("use GET or POST"));
    }
    check_repeated_headers(&head.headers, &["authorization", "x-acs-"])
        .map_err(|problem| Code::INVALID.with(problem))?;
    Params::parse(head.uri.query().unwrap_or_default(), body)
}

fn is_read(head: &Parts, params: &Params<'_>) -> bool {
    let action = signature::common(head, params, "x-acs-action", "Action").and_then(table::find);
    action.is_ok_and(|action| action.kind == Kind::Read)
}

/// Describes a request that is refused before its first RPC, for the audit record.
fn note_refusal(head: &Parts, body: &[u8]) {
    audit::note(head, |notes| {
        notes.access_key_id = audit::access_key_param(body);
        let Ok(params) = Params::parse(head.uri.query().unwrap_or_default(), body) else { return };
        notes.key = params.key().unwrap_or_default();
        notes.ciphertext = params.base64("CiphertextBlob").unwrap_or_default();
        notes.secret = params.secret().unwrap_or_default();
        let Ok(name) = signature::common(head, &params, "x-acs-action", "Action") else { return };
        let action = table::find(name).ok();
        let refused = UNSUPPORTED.iter().map(|(known, _)| *known).find(|known| *known == name);
        let name = action.map(|action| action.name).or(refused);
        notes.action = Some(("alibaba-action", name.unwrap_or("unknown")));
        notes.operation = action.map(|action| action.rpcs[0]);
        notes.is_unsupported = action.is_none();
    });
}
