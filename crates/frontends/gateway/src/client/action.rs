//! The RPCs of one action: a request to the AWS, Alibaba or Vault API.
//!
//! Their clients send no `min_state_index`. So that they read their own writes through any node,
//! the node catches up with the leader as the action's [`Kind`] says, and applies the action's
//! writes as the front end's [`CatchUp`] says.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use twinkeep_api::{EncodedRpc, Rpc};
use twinkeep_core::id::RequestId;
use twinkeep_pipeline::Failure;

use super::{LocalClient, Retries, state_index};
use crate::limits::STATE_WAIT_MAX;

/// Calls the RPC of a request, whose other fields have their defaults.
macro_rules! rpc {
    ($session:expr, $request:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $session.rpc(v1::$request { $($field $(: $value)?,)* ..Default::default() }).await
    };
}

/// As `rpc!`, for an RPC of `CryptoService`, whose messages are not encoded.
macro_rules! fast {
    ($session:expr, $request:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $session.fast(v1::$request { $($field $(: $value)?,)* ..Default::default() }).await
    };
}

/// Builds a front end's table of its own `Action` type. Each row has the [`Kind`], the name, the
/// handler, the RPCs with the main one first, and the accepted parameters.
macro_rules! actions {
    ($($kind:ident $name:ident $run:path [$($rpc:ident)+] $params:literal;)*) => {
        &[$(Action {
            name: stringify!($name),
            rpcs: &[$(stringify!($rpc)),+],
            params: $params,
            kind: Kind::$kind,
            run: |session, params| Box::pin($run(session, params)),
        }),*]
    };
}

/// Decides when the node catches up with the leader for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// After a refusal that newer state could change. The action must be safe to repeat.
    Use,
    /// Before the action.
    Read,
    /// Before the action, and as [`CatchUp`] says.
    Write,
}

/// Decides when an action waits until this node has applied its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatchUp {
    /// Before each RPC but the first.
    BetweenCalls,
    /// After each RPC that succeeds.
    AfterCalls,
}

/// Why an action is refused unless [`ActionCalls::is_current`].
pub(crate) const NOT_CURRENT: &str =
    "this node has not heard from a leader, so its state may be outdated; call another node";

/// Makes the RPCs of one action, and picks the request id of its response.
pub(crate) struct ActionCalls {
    /// The RPCs that the action may call, with the main one first.
    rpcs: &'static [&'static str],
    catch_up: CatchUp,
    request: Mutex<Option<RequestId>>,
    is_current: AtomicBool,
    /// The log index of the action's last write.
    written: AtomicU64,
}

impl ActionCalls {
    pub(crate) const fn new(rpcs: &'static [&'static str], catch_up: CatchUp) -> Self {
        Self {
            rpcs,
            catch_up,
            request: Mutex::new(None),
            is_current: AtomicBool::new(false),
            written: AtomicU64::new(0),
        }
    }

    /// Says whether the front end has caught up with the leader since the request arrived.
    pub(crate) fn with_current_state(self, is_current: bool) -> Self {
        Self { is_current: is_current.into(), ..self }
    }

    /// Tells whether this node has every change that was acknowledged before the request arrived.
    /// Otherwise an action must not decide from a read that a write, or a part of one, is needless.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }

    /// Runs an action, and catches up with the leader before it or after a refusal.
    pub(crate) async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        client: &LocalClient<'_>,
        kind: Kind,
        attempt: impl Fn() -> F,
        may_be_stale: fn(&E) -> bool,
    ) -> Result<T, E> {
        if kind == Kind::Use {
            return client.retry_after_catch_up(attempt, may_be_stale).await;
        }
        let is_current = client.operations().catch_up().await;
        self.is_current.store(is_current, Ordering::Relaxed);
        attempt().await
    }

    /// Calls an RPC, with retries. Its messages are encoded so that this crate does not compile
    /// each handler again.
    pub(crate) async fn call(
        &self,
        client: &LocalClient<'_>,
        rpc: &EncodedRpc,
        request: Vec<u8>,
        retries: Retries,
    ) -> Result<Bytes, Failure> {
        debug_assert!(
            self.rpcs.contains(&rpc.method.name),
            "{:?} lacks {}",
            self.rpcs,
            rpc.method.name
        );
        if self.catch_up == CatchUp::BetweenCalls {
            self.await_writes(client).await;
        }
        let (id, response) =
            client.call_encoded_with_retries(rpc, request, retries, self.is_current()).await?;
        if retries.is_write {
            self.written.fetch_max(state_index(&response), Ordering::Relaxed);
            if self.catch_up == CatchUp::AfterCalls {
                self.await_writes(client).await;
            }
        }
        self.offer_request(rpc, id);
        Ok(Bytes::from_owner(response))
    }

    /// Waits until this node has applied the action's writes. That takes no message to the leader.
    async fn await_writes(&self, client: &LocalClient<'_>) {
        let written = self.written.load(Ordering::Relaxed);
        if !client.operations().reach_state(written, STATE_WAIT_MAX).await {
            self.is_current.store(false, Ordering::Relaxed);
        }
    }

    /// Calls the only RPC of an action that uses a key, with retries and without encoding its
    /// messages.
    pub(crate) async fn fast<R: Rpc + Clone>(
        &self,
        client: &LocalClient<'_>,
        request: R,
    ) -> Result<R::Response, Failure> {
        debug_assert!(self.rpcs == [R::METHOD.name] && !R::METHOD.is_write);
        let attempt = || client.clone().call(request.clone());
        let outcome = client.retry(R::METHOD, true, false, attempt).await;
        self.set_request(outcome.as_ref().map_or_else(|failure| failure.request, |(id, _)| *id));
        Ok(outcome?.1)
    }

    /// Returns the id of the action's main RPC, or else of its first.
    pub(crate) fn request(&self) -> Option<RequestId> {
        *self.request.lock()
    }

    /// Keeps the id of a call if it is the first, or of the main RPC.
    pub(crate) fn offer_request(&self, rpc: &EncodedRpc, id: RequestId) {
        let mut request = self.request.lock();
        if request.is_none() || self.rpcs.first() == Some(&rpc.method.name) {
            *request = Some(id);
        }
    }

    /// Replaces the id.
    pub(crate) fn set_request(&self, id: RequestId) {
        *self.request.lock() = Some(id);
    }
}

/// Decodes a response of [`ActionCalls::call`].
pub(crate) fn decode<M: Message + Default>(response: Bytes) -> M {
    M::decode(response).expect("this process encoded the response")
}
