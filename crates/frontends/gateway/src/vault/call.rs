//! Routes, and the RPCs of one request.

use std::time::{Duration, Instant};

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Extensions, StatusCode};
use twinkeep_api::{EncodedRpc, GroupedRpc, Namespace, Rpc};
use twinkeep_core::mount::MountPath;
use twinkeep_pipeline::limits::DEADLINE_MAX;
use twinkeep_proto::v1::{ErrorReason, method};

use super::error::Error;
use super::params::Params;
use super::reply::{Outcome, Reply};
use super::target::Verb;
use crate::client::{ActionCalls, Kind, LocalClient, NOT_CURRENT, Retries, decode, rpc_of};
use crate::routing::READ_ONLY;

/// How long a use of a key is retried while its newest version is being replicated.
const RETRY_FOR: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A supported path.
#[derive(Debug)]
pub struct Route {
    /// Its verb.
    pub verb: Verb,
    /// Its pattern within the mount: `:x` is a segment, `:x?` an optional one, and `*x` several.
    pub path: &'static str,
    /// The RPCs that it may call, with the main one first.
    pub rpcs: &'static [&'static str],
    /// The parameters that it reads, separated by spaces; `*` for any.
    pub params: &'static str,
    pub(super) kind: Kind,
    pub(super) run: for<'a> fn(&'a Call<'a>) -> BoxFuture<'a, Outcome>,
}

impl Route {
    /// Tells whether it is meant to change state.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.kind == Kind::Write
    }
}

/// A path of Vault that is not supported.
#[derive(Debug)]
pub struct Refused {
    /// Its pattern, as in [`Route::path`].
    pub path: &'static str,
    /// Why, and what to use instead.
    pub reason: &'static str,
}

/// One request, as its handler sees it.
pub(super) struct Call<'a> {
    pub(super) client: LocalClient<'a>,
    pub(super) extensions: &'a Extensions,
    pub(super) route: &'static Route,
    pub(super) params: Params<'a>,
    /// The JSON text of the parameters; may be empty.
    pub(super) body: &'a [u8],
    /// In a login, the JWT if its issuer's rules decide, and otherwise empty.
    pub(super) token: &'a str,
    /// From `X-Vault-Namespace`.
    pub(super) named_instance: Option<&'a str>,
    /// Whether the request has [`READ_ONLY`], because other nodes may be running it too.
    pub(super) is_read_only: bool,
    pub(super) args: Vec<&'a str>,
    /// `None` in a login and under `auth/token/`.
    pub(super) namespace: Option<&'a Namespace>,
    /// `None` under `auth/` and `sys/`.
    pub(super) mount: Option<&'a MountPath>,
    pub(super) calls: ActionCalls,
}

impl<'a> Call<'a> {
    /// Returns an argument of the route's pattern, or the empty string.
    pub(super) fn arg(&self, index: usize) -> &'a str {
        self.args.get(index).copied().unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> &'a Namespace {
        self.namespace.expect("logins and auth/token/ use no instance")
    }

    pub(super) fn instance_id(&self) -> String {
        self.namespace().id().to_string()
    }

    pub(super) fn mount(&self) -> &'a MountPath {
        self.mount.expect("only an engine's routes use their mount")
    }

    /// Fails unless a read can decide what the request writes.
    pub(super) fn check_current(&self) -> Result<(), Error> {
        if self.calls.is_current() {
            return Ok(());
        }
        Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, NOT_CURRENT))
    }

    /// Calls an RPC that uses a key or reads a secret, without encoding its messages.
    pub(super) async fn fast<R: Rpc>(&self, request: R) -> Result<R::Response, Error> {
        let outcome = Box::pin(self.client.clone().call(request)).await;
        self.calls
            .set_request(outcome.as_ref().map_or_else(|failure| failure.request, |(id, _)| *id));
        Ok(outcome?.1)
    }

    /// As [`Self::fast`] for each request, in their order.
    pub(super) async fn each<R: GroupedRpc>(
        &self,
        requests: Vec<R>,
    ) -> Vec<Result<R::Response, Error>> {
        let outcomes = self.client.clone().call_each(requests).await;
        if let Some(last) = outcomes.last() {
            self.calls
                .set_request(last.as_ref().map_or_else(|failure| failure.request, |(id, _)| *id));
        }
        let responses = outcomes.into_iter().map(|outcome| outcome.map(|(_, response)| response));
        responses.map(|response| response.map_err(Error::from)).collect()
    }

    /// Calls a management RPC, with retries during an election.
    pub(super) async fn rpc<R: Rpc<Response: Default>>(
        &self,
        request: R,
    ) -> Result<R::Response, Error> {
        Ok(decode(
            self.encoded(rpc_of(&R::METHOD), request.encode_to_vec(), R::METHOD.is_write).await?,
        ))
    }

    /// As [`Self::rpc`], for a write that works without a leader and may run on several nodes.
    pub(super) async fn repeatable_rpc<R: Rpc<Response: Default>>(
        &self,
        request: R,
    ) -> Result<R::Response, Error> {
        Ok(decode(self.encoded(rpc_of(&R::METHOD), request.encode_to_vec(), false).await?))
    }

    async fn encoded(
        &self,
        rpc: &EncodedRpc,
        request: Vec<u8>,
        is_write: bool,
    ) -> Result<Bytes, Error> {
        if is_write && self.is_read_only {
            let message = format!("the request changes state; send it without {READ_ONLY}");
            return Err(Error::new(StatusCode::PRECONDITION_REQUIRED, message));
        }
        let continues_action = self.calls.request().is_some();
        // An RSA key can take long to generate, and Vault's clients cannot ask for more time.
        let timeout =
            [method::CREATE_KEY, method::ROTATE_KEY].contains(&rpc.method).then_some(DEADLINE_MAX);
        let client = self.client.clone().with_timeout(timeout);
        let retries = Retries { is_write, continues_action, token: None };
        Ok(self.calls.call(&client, rpc, request, retries).await?)
    }

    pub(super) async fn respond(&self, mount_type: &str) -> Result<Response, Error> {
        // Vault ignores unknown parameters, and clients rely on that when they use a key or read.
        if self.route.is_write() || self.route.verb == Verb::List {
            self.params.refuse_unknown("", self.route.params)?;
        }
        // A stranger's failed login must not make the node catch up.
        let reply = if self.route.kind == Kind::Use && !self.token.is_empty() {
            self.client.retry_after_catch_up(|| self.run_when_ready(), Error::may_be_stale).await?
        } else {
            (self.route.run)(self).await?
        };
        let unknown = self.params.unknown(self.route.params, |_| !reply.is_empty());
        let warning = unknown
            .map(|names| format!("Endpoint ignored these unrecognized parameters: [{names}]"));
        let reply = warning.into_iter().fold(reply, Reply::with_warning);
        Ok(reply.into_response(self.calls.request(), mount_type))
    }

    async fn run_when_ready(&self) -> Outcome {
        let mut first_failure = None;
        loop {
            match (self.route.run)(self).await {
                Err(error)
                    if (error.is(ErrorReason::KeyVersionNotReady)
                        || error.is(ErrorReason::ConcurrentChange))
                        && first_failure.get_or_insert_with(Instant::now).elapsed() < RETRY_FOR =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}
