//! The AWS KMS API (JSON 1.1) and STS, signed with an AccessKey or temporary credentials.
//!
//! Each action becomes one or more RPCs of the caller that owns the AccessKey. [`ACTIONS`] lists
//! them.

mod actions;
mod error;
mod key_name;
mod params;
mod session;
mod signature;
mod sts;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, Method};
use twinkeep_api::Operations;

use self::actions::table;
pub use self::actions::table::{ACTIONS, REFUSED};
use self::error::{Code, Error};
use self::key_name::KeyName;
use self::params::Params;
pub use self::session::Action;
use self::session::Session;
pub(crate) use self::sts::is_sts_form;
use crate::audit;
use crate::client::Kind;
use crate::detached::Detached;
use crate::http::{BodyError, check_repeated_headers};
use crate::limits::SIGNED_BODY_BYTES_MAX;

const TARGET: &str = "x-amz-target";

/// Tells an AWS client's request from the others on the path `/`.
pub(crate) fn is_call(headers: &HeaderMap) -> bool {
    headers.contains_key(TARGET)
        || headers.get(AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"AWS4-"))
}

/// Parses a body, reads each of an action's parameters as every type, and returns the error
/// messages. For property tests and fuzzing.
#[doc(hidden)]
#[must_use]
pub fn parse_errors(action: &Action, body: &[u8]) -> Vec<String> {
    let params = match Params::parse(body, action.params) {
        Ok(params) => params,
        Err(error) => return vec![error.message],
    };
    let errors = action.params.split(' ').flat_map(|name| {
        [
            params.text(name).map(|text| text.map(KeyName::parse)).err(),
            params.blob(name, 4096).err(),
            params.number(name, 1..=1024).err(),
            params.time(name).err(),
            params.flag(name).err(),
            params.texts(name).err(),
            params.context(name).err(),
            params.tags().err(),
        ]
    });
    errors.flatten().map(|error| error.message).collect()
}

/// Parses a body as each STS action that has parameters, and returns the error messages. For
/// fuzzing.
#[doc(hidden)]
#[must_use]
pub fn sts_parse_errors(body: &[u8]) -> Vec<String> {
    let errors = [true, false].map(|has_jwt| sts::Form { query: &[], body }.assume(has_jwt).err());
    errors.into_iter().flatten().map(|error| error.message).collect()
}

/// The AWS APIs of one node.
pub(crate) struct Aws {
    operations: Arc<Operations>,
}

impl Aws {
    pub(crate) fn new(operations: &Arc<Operations>) -> Arc<Self> {
        Arc::new(Self { operations: Arc::clone(operations) })
    }

    pub(crate) async fn serve(self: &Arc<Self>, request: Request) -> Response {
        if request.headers().contains_key(TARGET) {
            return self.serve_kms(request).await.unwrap_or_else(Error::into_response);
        }
        let outcome = match self.read(request).await {
            Ok((head, body)) => Box::pin(sts::call(&self.operations, &head, &body)).await,
            Err(error) => Err(error),
        };
        outcome.unwrap_or_else(|error| sts::error_response(&error))
    }

    async fn serve_kms(self: &Arc<Self>, request: Request) -> Result<Response, Error> {
        if request.method() != Method::POST {
            return Err(Code::UNKNOWN_ACTION.with("use POST"));
        }
        let target = request.headers()[TARGET].to_str().unwrap_or_default();
        let found = table::find(target);
        if let Some(audit) = audit::of(request.extensions()) {
            let mut refused = REFUSED.iter().flat_map(|(names, _)| names.split(' '));
            let name = match &found {
                Ok(action) => Some(action.name),
                Err(_) => refused.find(|name| target.strip_prefix("TrentService.") == Some(*name)),
            };
            audit.note(|notes| {
                notes.action = Some(("aws-action", name.unwrap_or("unknown")));
                notes.operation = found.as_ref().ok().map(|action| action.rpcs[0]);
            });
        }
        let action = match found {
            Ok(action) => action,
            Err(error) => {
                if let Ok((head, body)) = self.read(request).await {
                    signature::note_unsupported(&self.operations, &head, &body, "kms");
                }
                return Err(error);
            }
        };
        let (head, body) = self.read(request).await?;
        if action.kind == Kind::Use {
            return self.run(action, &head, &body).await;
        }
        let (aws, task) = (Arc::clone(self), Detached::of(&head.extensions, &body));
        let running = Box::pin(async move { aws.run(action, &head, &body).await });
        if action.kind == Kind::Read {
            return self.operations.gate().movable(running).await;
        }
        task.run(running).await.ok_or_else(|| Code::INTERNAL.with("the service failed"))?
    }

    async fn run(
        &self,
        action: &'static Action,
        head: &Parts,
        body: &[u8],
    ) -> Result<Response, Error> {
        let asked = (action.name, action.rpcs[0]);
        let signed = signature::verify(&self.operations, head, body, "kms", asked).await?;
        let outcome = async { Session::new(signed, action, head, body)?.run().await }.await;
        if outcome.as_ref().is_err_and(|error| error.request.is_none()) {
            signature::note_key(&self.operations, head, body);
        }
        outcome
    }

    async fn read(&self, request: Request) -> Result<(Parts, Bytes), Error> {
        let (head, body) = request.into_parts();
        check_repeated_headers(&head.headers, &["authorization", "x-amz-", "amz-"])
            .map_err(|problem| Code::VALIDATION.with(problem))?;
        match crate::http::read_signed_body(body, &head.extensions).await {
            Ok(body) => Ok((head, body)),
            Err(BodyError::TimedOut) => {
                Err(Code::UNAVAILABLE.with("the body did not arrive in time"))
            }
            Err(BodyError::TooLarge | BodyError::Incomplete) => {
                Err(Code::VALIDATION.with(format!(
                    "the body is incomplete or over the limit of {SIGNED_BODY_BYTES_MAX} bytes"
                )))
            }
        }
    }
}
