//! Retries an RPC during a leader election, for SDKs that do not retry by default, as Alibaba's.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use twinkeep_api::EncodedRpc;
use twinkeep_pipeline::Failure;
use twinkeep_proto::v1::ErrorReason;
use twinkeep_proto::v1::method::Method;

use super::{Encoded, LocalClient, Outcome};
use crate::encoding::wiped;
use crate::json::descriptor;
use crate::routing::is_outcome_unknown;

/// Half of the default timeout of Alibaba's SDKs.
const RETRY_FOR: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);
/// A retry needs this much of the agent's time, because a write that times out has an unknown
/// outcome.
const TIME_LEFT_MIN: Duration = Duration::from_secs(1);

/// Decides which failures of a call are retried.
#[derive(Clone, Copy)]
pub(crate) struct Retries {
    /// A write gets an idempotency token. If its RPC takes none, it is retried only when it was not
    /// proposed.
    pub(crate) is_write: bool,
    /// Such a call also waits for a rate limit, so that its action is not left half done.
    pub(crate) continues_action: bool,
    /// The idempotency token of a write. `None` selects a random one.
    pub(crate) token: Option<[u8; 16]>,
}

/// Appends an idempotency token to an encoded request, and tells whether it now has one.
fn add_token(rpc: &EncodedRpc, request: &mut Vec<u8>, given: Option<[u8; 16]>) -> bool {
    let mut token = given.unwrap_or_default().to_vec();
    match descriptor(rpc.method).input().get_field_by_name("idempotency_token") {
        Some(field) if given.is_some() || twinkeep_crypto::random::fill(&mut token).is_ok() => {
            prost::encoding::bytes::encode(field.number(), &token, request);
            true
        }
        _ => false,
    }
}

impl LocalClient<'_> {
    /// As [`Self::call_encoded`], with retries. `is_current` is [`super::ActionCalls::is_current`].
    pub(super) async fn call_encoded_with_retries(
        &self,
        rpc: &EncodedRpc,
        mut request: Vec<u8>,
        Retries { is_write, continues_action, token }: Retries,
        is_current: bool,
    ) -> Outcome<Encoded> {
        let is_repeatable = !is_write || add_token(rpc, &mut request, token);
        let request = wiped(request);
        let is_current = AtomicBool::new(is_current);
        let attempt = || async {
            // A retry must catch up, because an earlier attempt may have been committed.
            let has_caught_up = is_current.swap(false, Ordering::Relaxed);
            let client = Self { has_caught_up, ..self.clone() };
            let outcome = client.call_encoded(rpc, request.clone()).await;
            outcome.expect("this process encoded the request")
        };
        self.retry(rpc.method, is_repeatable, continues_action, attempt).await
    }

    /// Returns the outcome of the last attempt, unless that would hide that an earlier attempt may
    /// have been applied.
    pub(super) async fn retry<T, F: Future<Output = Outcome<T>>>(
        &self,
        method: Method,
        is_repeatable: bool,
        continues_action: bool,
        attempt: impl Fn() -> F,
    ) -> Outcome<T> {
        use ErrorReason as R;
        let started = Instant::now();
        let may_retry = |failure: &Failure| {
            let is_transient = matches!(
                failure.reason,
                R::NoLeader | R::OutcomeUnknown | R::ConcurrentChange | R::KeyVersionNotReady
            ) || (continues_action && failure.reason == R::RateLimited);
            is_transient
                && (is_repeatable || failure.not_done)
                && started.elapsed() < RETRY_FOR
                && self.time_left().is_none_or(|left| left > TIME_LEFT_MIN)
        };
        let mut unknown = None;
        loop {
            let failure = match attempt().await {
                Err(failure) if may_retry(&failure) => failure,
                outcome => return outcome.map_err(|failure| unknown.unwrap_or(failure)),
            };
            if method.is_write && is_outcome_unknown(&failure) {
                unknown = Some(failure);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
