//! How every front end calls the operation layer.
//!
//! A front end authenticates a request, builds a [`LocalClient`] for its sender, and translates the
//! request into RPCs and each [`Failure`] into its own error format. Authorization, quotas and
//! audit happen behind the client, so a front end has no rules of its own. A request whose
//! credential is not accepted still makes one call, as [`Principal::Rejected`], which leaves the
//! audit record. [`crate::audit`] records the requests that make no call.
//!
//! | method                                | use                                                    |
//! |---------------------------------------|--------------------------------------------------------|
//! | [`LocalClient::call`]                 | crypto RPCs; compiles the pipeline for each of them    |
//! | [`ActionCalls::fast`]                 | the same with retries, for another product's action    |
//! | [`LocalClient::call_each`]            | several calls of one crypto RPC, which share work      |
//! | [`LocalClient::call_encoded`]         | any unary RPC, as protobuf bytes                       |
//! | [`ActionCalls::call`]                 | the same with retries, for another product's action    |
//! | [`LocalClient::retry_after_catch_up`] | read-your-writes without `min_state_index`             |

#[macro_use]
mod action;
mod retry;

use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use http::Extensions;
use http::request::Parts;
use prost::{DecodeError, Message as _};
use twinkeep_api::{EncodedRpc, GroupedRpc, Operations, Rpc};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::{
    EncryptMode, Failure, FrontEnd, Peer, Plan, Principal, RequestAudit, RequestContext,
};
use twinkeep_proto::v1::Tag;
use twinkeep_proto::v1::method::{self, Method};
use zeroize::Zeroizing;

pub(crate) use self::action::{ActionCalls, CatchUp, Kind, NOT_CURRENT, decode};
pub(crate) use self::retry::Retries;
use crate::routing::Report;

/// The request id and the response, or the failure.
pub(crate) type Outcome<T> = Result<(RequestId, T), Failure>;

/// A response as protobuf bytes.
pub(crate) type Encoded = Zeroizing<Vec<u8>>;

/// The field that every response has.
#[derive(prost::Message)]
struct AnyResponse {
    #[prost(uint64, tag = "15")]
    state_index: u64,
}

/// Returns the log index that an encoded response reflects.
fn state_index(response: &[u8]) -> u64 {
    AnyResponse::decode(response).unwrap_or_default().state_index
}

/// The unary RPCs, by [`Method::index`].
static RPCS: LazyLock<Vec<Option<EncodedRpc>>> = LazyLock::new(|| {
    let mut rpcs = vec![None; method::ALL.len()];
    EncodedRpc::all().for_each(|rpc| rpcs[rpc.method.index] = Some(rpc));
    rpcs
});

/// Returns the RPC of an [`Rpc::METHOD`].
pub(crate) fn rpc_of(method: &Method) -> &'static EncodedRpc {
    RPCS[method.index].as_ref().expect("the method is unary")
}

/// Returns the unary RPC with a name such as `CreateKey`.
pub(crate) fn rpc_named(name: &str) -> Option<&'static EncodedRpc> {
    RPCS.iter().flatten().find(|rpc| rpc.method.name == name)
}

/// Returns the sender of a request that carries its own credential. The address and the instance
/// endpoint are the connection's; a TLS client certificate is ignored.
pub(crate) fn peer_as(principal: Principal, head: &Parts) -> Peer {
    let connection = head.extensions.get::<Arc<Peer>>();
    Peer {
        principal,
        remote: connection.and_then(|peer| peer.remote),
        instance: connection.and_then(|peer| peer.instance),
        spare: connection.and_then(|peer| peer.spare.clone()),
        account: connection.and_then(|peer| peer.account.clone()),
        last_token: connection.map(|peer| peer.last_token.clone()).unwrap_or_default(),
        vault_request: head.extensions.get().cloned(),
        extra_token: None,
    }
}

/// As [`peer_as`], and names the sender in the request's audit record.
pub(crate) fn signer_as(principal: Principal, head: &Parts) -> Arc<Peer> {
    let peer = Arc::new(peer_as(principal, head));
    crate::audit::note(head, |notes| notes.peer = Some(Arc::clone(&peer)));
    peer
}

/// Calls this node's operations for the sender of one HTTPS request.
///
/// A single call consumes the client, so that its trace and audit details are not copied.
#[derive(Clone)]
pub(crate) struct LocalClient<'a> {
    operations: &'a Operations,
    peer: Arc<Peer>,
    timeout: Option<Duration>,
    traceparent: Option<String>,
    details: Vec<(&'static str, String)>,
    encrypt_mode: EncryptMode,
    ignores_unused_context: bool,
    omits_key_versions: bool,
    has_caught_up: bool,
    lists_names_only: bool,
    report: Option<Report>,
    request_audit: Option<Arc<RequestAudit>>,
    plan: OnceLock<Arc<Plan>>,
}

impl<'a> LocalClient<'a> {
    pub(crate) fn new(operations: &'a Operations, peer: Arc<Peer>) -> Self {
        Self {
            operations,
            peer,
            timeout: None,
            traceparent: None,
            details: Vec::new(),
            encrypt_mode: EncryptMode::Plain,
            ignores_unused_context: false,
            omits_key_versions: false,
            has_caught_up: false,
            lists_names_only: false,
            report: None,
            request_audit: None,
            plan: OnceLock::new(),
        }
    }

    /// Sets the timeout of each call. `None` is the operation layer's default.
    pub(crate) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the caller's `traceparent`, for the audit record.
    pub(crate) fn with_trace(self, traceparent: Option<&str>) -> Self {
        Self { traceparent: traceparent.map(str::to_owned), ..self }
    }

    /// Reports each call to the request's [`RequestAudit`], and to its [`Report`] if it has one.
    pub(crate) fn with_report(self, request: &Extensions) -> Self {
        Self { report: request.get().cloned(), request_audit: request.get().cloned(), ..self }
    }

    /// Has a key that is not derived ignore a derivation context, as Vault does.
    pub(crate) fn with_unused_context(self) -> Self {
        Self { ignores_unused_context: true, ..self }
    }

    /// Says whether DescribeKey leaves out the key's versions, of which there can be thousands.
    pub(crate) fn with_key_versions_omitted(self, omits_key_versions: bool) -> Self {
        Self { omits_key_versions, ..self }
    }

    /// Has ListAliases and ListSecrets return only names, and a secret's deletion time.
    pub(crate) fn with_names_only(self) -> Self {
        Self { lists_names_only: true, ..self }
    }

    /// Refuses an RSA transit key for a data key, as for any other asymmetric key.
    pub(crate) fn with_symmetric_data_keys(self) -> Self {
        self.with_encrypt_mode(EncryptMode::SymmetricDataKey)
    }

    /// Selects a variant of Encrypt.
    pub(crate) fn with_encrypt_mode(self, encrypt_mode: EncryptMode) -> Self {
        Self { encrypt_mode, ..self }
    }

    /// Adds named values to each audit record. They must be printable and not secret.
    pub(crate) fn with_details(
        mut self,
        details: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Self {
        self.details.extend(details);
        self
    }

    /// Declares the changes that follow the next write, so that one approval covers them all.
    /// Settings without a value are left out.
    pub(crate) fn plan(&self, tags: &[Tag], settings: &[(&str, Option<String>)]) {
        let tags = tags.iter().map(|tag| (format!("tag[{:?}]", tag.key), tag.value.clone()));
        let settings =
            settings.iter().filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?)));
        let fields: Vec<_> = tags.chain(settings).collect();
        if !fields.is_empty() {
            self.plan.get_or_init(|| Arc::new(Plan::new(fields)));
        }
    }

    pub(crate) fn operations(&self) -> &'a Operations {
        self.operations
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Calls the RPC of a request type.
    pub(crate) fn call<R: Rpc>(
        self,
        request: R,
    ) -> impl Future<Output = Outcome<R::Response>> + Send {
        let (operations, report) = (self.operations, self.report.clone());
        operations.call(self.into_context(), request).inspect(move |outcome| {
            if let Some(report) = report {
                report.add(
                    R::METHOD.is_write,
                    outcome.as_ref().map(|(_, response)| R::state_index(response)),
                );
            }
        })
    }

    /// As [`Self::call`] for each request, in their order.
    pub(crate) async fn call_each<R: GroupedRpc>(
        self,
        requests: Vec<R>,
    ) -> Vec<Outcome<R::Response>> {
        let (operations, report) = (self.operations, self.report.clone());
        let outcomes = R::run_each(requests, operations, self.into_context()).await;
        if let Some(report) = report {
            for outcome in &outcomes {
                let index = outcome.as_ref().map(|(_, response)| R::state_index(response));
                report.add(R::METHOD.is_write, index);
            }
        }
        outcomes
    }

    /// Calls an RPC with an encoded request. Fails without a call if the request cannot be decoded.
    pub(crate) async fn call_encoded(
        self,
        rpc: &EncodedRpc,
        request: Bytes,
    ) -> Result<Outcome<Encoded>, DecodeError> {
        let (operations, report) = (self.operations, self.report.clone());
        let outcome = rpc.call(operations, self.into_context(), request)?.await;
        if let Some(report) = report {
            let index = outcome.as_ref().map(|(_, response)| state_index(response));
            report.add(rpc.method.is_write, index);
        }
        Ok(outcome)
    }

    /// Runs `attempt` on this node's current state. If it fails in a way that newer state could
    /// change, catches up with the leader and, if the state has advanced, runs it once more.
    pub(crate) async fn retry_after_catch_up<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn() -> F,
        may_be_stale: fn(&E) -> bool,
    ) -> Result<T, E> {
        let index = self.operations.state_index();
        let outcome = attempt().await;
        if outcome.as_ref().is_err_and(may_be_stale) {
            self.operations.catch_up().await;
            if self.operations.state_index() > index {
                return attempt().await;
            }
        }
        outcome
    }

    fn time_left(&self) -> Option<Duration> {
        self.report.as_ref()?.time_left()
    }

    fn into_context(self) -> RequestContext {
        let timeout = match self.time_left() {
            Some(left) => Some(left.min(self.timeout.unwrap_or(DEADLINE_DEFAULT))),
            None => self.timeout,
        };
        RequestContext::new(self.peer, FrontEnd::Https, timeout, Duration::ZERO)
            .with_trace(self.traceparent)
            .with_details(self.details)
            .with_encrypt_mode(self.encrypt_mode)
            .with_unused_context(self.ignores_unused_context)
            .with_key_versions_omitted(self.omits_key_versions)
            .with_caught_up(self.has_caught_up)
            .with_names_only(self.lists_names_only)
            .with_request_audit(self.request_audit)
            .with_plan(self.plan.into_inner())
    }
}
