//! The RPCs of one action.
//!
//! Alibaba's SDKs send no `min_state_index`. To let them read their own writes through any node,
//! the node catches up with the leader before a management action. A cryptographic action does that
//! only after a refusal that newer state could change.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use twinkeep_api::{Operations, Rpc};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Peer;
use twinkeep_xks::messages::printable;

use super::cursors::Cursors;
use super::error::{Code, Error, Refusal, Reply};
use super::params::Params;
use crate::client::{LocalClient, rpc_named};

/// Most RPCs of one action. Counting a list takes one for each instance and for each 1,000
/// entries.
const CALLS_MAX: usize = 2000;

/// Decides when the node catches up with the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// After a refusal.
    Use,
    /// Before the action.
    Read,
    /// Before the action and after each RPC.
    Write,
}

/// A supported action.
#[derive(Debug)]
pub struct Action {
    /// Its name.
    pub name: &'static str,
    /// The RPCs that it may call, with the main one first.
    pub rpcs: &'static [&'static str],
    /// The parameters that it accepts, separated by spaces. `.N` stands for a number.
    pub params: &'static str,
    pub(super) kind: Kind,
    pub(super) run: for<'a> fn(&'a Session<'a>, &'a Params<'a>) -> BoxFuture<'a, Reply>,
}

impl Action {
    /// Tells whether it is meant to change state.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.kind == Kind::Write
    }
}

pub(super) struct Session<'a> {
    pub(super) client: LocalClient<'a>,
    pub(super) cursors: &'a Cursors,
    action: &'static Action,
    /// The id of the action's main RPC, or else of its first.
    request: Mutex<Option<RequestId>>,
    calls: AtomicUsize,
    region: OnceLock<String>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        operations: &'a Operations,
        cursors: &'a Cursors,
        peer: Peer,
        action: &'static Action,
    ) -> Self {
        Self {
            client: LocalClient::new(operations, Arc::new(peer))
                .with_details([("alibaba-action", action.name.to_owned())]),
            cursors,
            action,
            request: Mutex::default(),
            calls: AtomicUsize::new(0),
            region: OnceLock::new(),
        }
    }

    /// Writes the audit record of a request whose signature was not accepted.
    pub(super) async fn refuse(mut self, (code, why): Refusal) -> Error {
        self.client = self.client.with_details([("alibaba-error", code.1.to_owned())]);
        let refused = self.call_encoded(&self.client, self.action.rpcs[0], Vec::new()).await.err();
        Error { request: refused.and_then(|error| error.request), ..code.with(why) }
    }

    pub(super) async fn run(mut self, params: &Params<'_>) -> Reply {
        let is_dry_run = params.flag("DryRun")?;
        let dry_run = is_dry_run.then(|| ("dry-run", "true".to_owned()));
        let description = params
            .get("DeletionProtectionDescription")
            .map(|text| ("description", printable(text, 256)));
        self.client = self.client.with_details(dry_run).with_details(description);
        let outcome =
            self.on_current_state(params).await.map_err(|error| name_missing(error, params));
        let request = *self.request.lock();
        match (outcome, is_dry_run) {
            (Ok(mut reply), false) => {
                reply["RequestId"] = request.map(|id| id.to_string()).into();
                Ok(reply)
            }
            (Ok(_), true) => Err(Error {
                request,
                ..Code(400, "DryRunOperationError")
                    .with("the request would have succeeded without DryRun")
            }),
            (Err(error), true) if error.code == Code::DENIED => {
                Err(Error { code: Code(403, "AccessDeniedError"), ..error })
            }
            (Err(error), true) if error.code.0 == 400 => {
                Err(Error { code: Code(400, "ValidationError"), ..error })
            }
            (Err(error), _) => Err(error),
        }
    }

    async fn on_current_state(&self, params: &Params<'_>) -> Reply {
        if self.action.kind != Kind::Use {
            self.client.operations().catch_up().await;
            return (self.action.run)(self, params).await;
        }
        let attempt = || (self.action.run)(self, params);
        self.client
            .retry_after_catch_up(attempt, |error| matches!(error.code.0, 403 | 404 | 409))
            .await
    }

    /// Use the `rpc!` macro. Calls are encoded so that this crate does not compile each handler
    /// again.
    pub(super) async fn call<R: Rpc<Response: Default>>(
        &self,
        client: &LocalClient<'_>,
        type_name: &str,
        request: R,
    ) -> Result<R::Response, Error> {
        let response = self
            .call_encoded(client, type_name.trim_end_matches("Request"), request.encode_to_vec())
            .await?;
        R::Response::decode(response)
            .map_err(|_| Code::INTERNAL.with("a response cannot be decoded"))
    }

    async fn call_encoded(
        &self,
        client: &LocalClient<'_>,
        name: &str,
        request: Vec<u8>,
    ) -> Result<Bytes, Error> {
        debug_assert!(
            self.action.rpcs.contains(&name),
            "the table lacks {name} for {}",
            self.action.name
        );
        let earlier_calls = self.calls.fetch_add(1, Ordering::Relaxed);
        if earlier_calls >= CALLS_MAX {
            return Err(Code::LIMIT.with(format!(
                "the list takes more than {CALLS_MAX} calls; use the endpoint of one instance"
            )));
        }
        let internal = || Code::INTERNAL.with(format!("{name} cannot be called"));
        let rpc = rpc_named(name).ok_or_else(internal)?;
        let is_write = self.action.kind == Kind::Write;
        let outcome = client
            .call_with_retries(rpc, request, is_write, earlier_calls > 0)
            .await
            .map_err(|_| internal())?;
        if is_write && outcome.is_ok() {
            self.client.operations().catch_up().await;
        }
        let mut request = self.request.lock();
        if request.is_none() || name == self.action.rpcs[0] {
            *request = Some(outcome.as_ref().map_or_else(|failure| failure.request, |(id, _)| *id));
        }
        let (_, response) = outcome.map_err(|failure| Error::of(failure, name))?;
        Ok(Bytes::from_owner(response))
    }

    pub(super) fn region(&self) -> &str {
        self.region.get_or_init(|| self.client.operations().region().unwrap_or_default())
    }

    /// Returns an ARN. There are no accounts: that field holds the resource's instance, if it has
    /// one.
    pub(super) fn arn(&self, instance_id: &str, kind: &str, name: &str) -> String {
        format!("acs:kms:{}:{instance_id}:{kind}/{name}", self.region())
    }
}

/// RPCs have one reason for anything that does not exist. Alibaba has separate codes for keys and
/// aliases.
fn name_missing(error: Error, params: &Params<'_>) -> Error {
    let code = match params.get("KeyId") {
        _ if error.code != Code::NO_RESOURCE => error.code,
        Some(key) if key.contains("alias/") => Code::NO_ALIAS,
        None if params.get("CiphertextBlob").is_none() => error.code,
        _ => Code::NO_KEY,
    };
    Error { code, ..error }
}
