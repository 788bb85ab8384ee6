//! Translates each call into an RPC.

mod data_key;
mod encrypt;
mod secret;
mod sign;

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, HeaderValue, StatusCode};
use prost::Message;
use twinkeep_api::{Operations, Rpc};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Peer;

use super::error::{Code, Error};
use super::protocol::{API_NAME, KEY_VERSION, header, respond};
use crate::client::LocalClient;

/// Less than the SDKs' read timeout of 10 s, so that they see the error.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);

type Outcome = Result<Response, Error>;
type Handler = for<'a> fn(&'a Call<'a>, Bytes) -> BoxFuture<'a, Outcome>;

/// One of the 15 calls.
#[derive(Clone, Copy)]
pub(super) struct Api {
    handler: Handler,
    is_advance: bool,
    takes_key_version: bool,
}

impl Api {
    pub(super) fn named(name: &str) -> Option<Self> {
        let plain = name.strip_prefix("Advance");
        let (name, is_advance) = (plain.unwrap_or(name), plain.is_some());
        let handler: Handler = match (name, is_advance) {
            ("Encrypt", _) => |call, body| call.encrypt(body).boxed(),
            ("Decrypt", _) => |call, body| call.decrypt(body).boxed(),
            ("GenerateDataKey", _) => |call, body| call.data_key(body).boxed(),
            ("GenerateDataKeyPair", _) => |call, body| call.key_pair(body).boxed(),
            ("GenerateDataKeyPairWithoutPlaintext", _) => {
                |call, body| call.key_pair_without_plaintext(body).boxed()
            }
            ("GenerateRandom", false) => |call, body| call.random(body).boxed(),
            ("Sign", false) => |call, body| call.sign(body).boxed(),
            ("Verify", false) => |call, body| call.verify(body).boxed(),
            ("GetPublicKey", false) => |call, body| call.public_key(body).boxed(),
            ("GetSecretValue", false) => |call, body| call.secret_value(body).boxed(),
            _ => return None,
        };
        let takes_key_version =
            matches!(name, "Encrypt" | "Decrypt" | "Sign" | "Verify" | "GetPublicKey");
        Some(Self { handler, is_advance, takes_key_version })
    }
}

/// A request whose sender is known.
pub(super) struct Call<'a> {
    pub(super) operations: &'a Operations,
    pub(super) api: Api,
    pub(super) headers: &'a HeaderMap,
    pub(super) extensions: &'a Extensions,
    pub(super) peer: Arc<Peer>,
}

impl Call<'_> {
    pub(super) async fn run(&self, body: Bytes) -> Outcome {
        (self.api.handler)(self, body).await
    }

    /// Refuses a key version that the call would ignore.
    pub(super) fn check_key_version(&self) -> Result<(), Error> {
        if self.api.takes_key_version || self.key_version().is_empty() {
            return Ok(());
        }
        Err(Code::InvalidParameter.because(format!(
            "{KEY_VERSION} applies only to Encrypt, Decrypt, Sign, Verify and GetPublicKey"
        )))
    }

    /// Encrypt and Sign cannot choose a key version. Refuses their result if the request names
    /// another version than the one that was used.
    fn check_used_version(&self, request: RequestId, used: &str) -> Result<(), Error> {
        let wanted = header(self.headers, KEY_VERSION);
        if wanted.is_empty() || wanted == used {
            return Ok(());
        }
        let problem =
            format!("KeyVersionId ({KEY_VERSION}): give the key's primary version, {used}");
        Err(Code::InvalidParameter.because(problem).of_request(request))
    }

    fn key_version(&self) -> String {
        header(self.headers, KEY_VERSION).to_owned()
    }

    async fn rpc<R: Rpc>(&self, request: R) -> Result<(RequestId, R::Response), Error> {
        let trace = Some(header(self.headers, "traceparent")).filter(|text| !text.is_empty());
        let client = LocalClient::new(self.operations, Arc::clone(&self.peer))
            .with_timeout(Some(CALL_TIMEOUT))
            .with_report(self.extensions)
            .with_symmetric_data_keys()
            .with_trace(trace)
            .with_details([("instance-api", header(self.headers, API_NAME).to_owned())]);
        Ok(client.call(request).await?)
    }
}

/// Returns a success with the key version header, which the transfer client requires.
fn with_version(key_version_id: &str, message: &impl Message) -> Response {
    let mut response = respond(StatusCode::OK, message);
    if let Ok(value) = HeaderValue::from_str(key_version_id) {
        response.headers_mut().insert(KEY_VERSION, value);
    }
    response
}
