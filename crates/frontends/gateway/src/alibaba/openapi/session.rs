//! The RPCs of one action.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use twinkeep_api::{EncodedRpc, Operations, Rpc};
use twinkeep_pipeline::Peer;
use twinkeep_xks::messages::printable;

use super::cursors::Cursors;
use super::error::{Code, Error, Refusal, Reply};
use super::params::Params;
use crate::client::{
    ActionCalls, CatchUp, Kind, LocalClient, NOT_CURRENT, Retries, decode, rpc_named, rpc_of,
};

/// Most RPCs of one action. Counting a list takes one for each instance and for each 1,000
/// entries.
const CALLS_MAX: usize = 2000;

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
    calls: ActionCalls,
    call_count: AtomicUsize,
    region: OnceLock<String>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        operations: &'a Operations,
        cursors: &'a Cursors,
        peer: Arc<Peer>,
        action: &'static Action,
    ) -> Self {
        Self {
            client: LocalClient::new(operations, peer)
                .with_symmetric_data_keys()
                .with_details([("alibaba-action", action.name.to_owned())]),
            cursors,
            action,
            calls: ActionCalls::new(action.rpcs, CatchUp::AfterCalls),
            call_count: AtomicUsize::new(0),
            region: OnceLock::new(),
        }
    }

    /// Writes the audit record of a request whose signature was not accepted.
    pub(super) async fn refuse(mut self, (code, why): Refusal) -> Error {
        self.client = self.client.with_details([("alibaba-error", code.1.to_owned())]);
        let rpc = rpc_named(self.action.rpcs[0]).expect("actions name existing RPCs");
        let refused = self.call(rpc, Vec::new()).await.err();
        Error { request: refused.and_then(|error| error.request), ..code.with(why) }
    }

    pub(super) async fn run(mut self, params: &Params<'_>) -> Reply {
        let is_dry_run = params.flag("DryRun")?;
        let dry_run = is_dry_run.then(|| ("dry-run", "true".to_owned()));
        let description = params
            .get("DeletionProtectionDescription")
            .map(|text| ("description", printable(text, 256)));
        let shows_versions = matches!(self.action.name, "DescribeKeyVersion" | "ListKeyVersions");
        self.client = self
            .client
            .with_details(dry_run)
            .with_details(description)
            .with_key_versions_omitted(!shows_versions);
        let outcome =
            self.on_current_state(params).await.map_err(|error| name_missing(error, params));
        let request = self.calls.request();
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
        let attempt = || (self.action.run)(self, params);
        let may_be_stale = |error: &Error| matches!(error.code.0, 403 | 404 | 409);
        self.calls.run(&self.client, self.action.kind, attempt, may_be_stale).await
    }

    /// Fails unless a read can decide what the action writes.
    pub(super) fn check_current(&self) -> Result<(), Error> {
        if self.calls.is_current() { Ok(()) } else { Err(Code::UNAVAILABLE.with(NOT_CURRENT)) }
    }

    pub(super) fn fast<R: Rpc + Clone>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, Error>> {
        self.fast_as(&self.client, request)
    }

    /// As [`Self::fast`], with a client that has other settings.
    pub(super) async fn fast_as<R: Rpc + Clone>(
        &self,
        client: &LocalClient<'_>,
        request: R,
    ) -> Result<R::Response, Error> {
        self.calls.fast(client, request).await.map_err(|failure| Error::of(failure, R::METHOD.name))
    }

    pub(super) async fn rpc<R: Rpc<Response: Default>>(
        &self,
        request: R,
    ) -> Result<R::Response, Error> {
        Ok(decode(self.call(rpc_of(&R::METHOD), request.encode_to_vec()).await?))
    }

    async fn call(&self, rpc: &EncodedRpc, request: Vec<u8>) -> Result<Bytes, Error> {
        let earlier_calls = self.call_count.fetch_add(1, Ordering::Relaxed);
        if earlier_calls >= CALLS_MAX {
            return Err(Code::LIMIT.with(format!(
                "the list takes more than {CALLS_MAX} calls; use the endpoint of one instance"
            )));
        }
        let is_write = self.action.kind == Kind::Write;
        let retries = Retries { is_write, continues_action: earlier_calls > 0, token: None };
        self.calls.call(&self.client, rpc, request, retries).await.map_err(|failure| {
            self.calls.offer_request(rpc, failure.request);
            Error::of(failure, rpc.method.name)
        })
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
