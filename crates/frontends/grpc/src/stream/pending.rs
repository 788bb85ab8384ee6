//! The calls of a stream that did not finish immediately.
//!
//! Each is a task, so that it continues while its caller is not reading. At
//! [`STREAM_CALLS_MAX`](twinkeep_pipeline::limits::STREAM_CALLS_MAX) calls, the driver stops
//! reading. Dropping the set aborts the tasks, and each leaves its audit record.

use std::collections::HashMap;
use std::task::{Context, Poll};

use futures::future::{AbortHandle, Abortable, Aborted};
use prost::Message as _;
use tokio::task::JoinSet;
use twinkeep_net::budget::Charge;
use twinkeep_pipeline::metrics::GaugeGuard;
use twinkeep_proto::v1::CryptoStreamResponse;

use super::dispatch::{self, RunningCall};

/// The memory of a pending call without its request or response.
const CALL_BYTES: usize = 2 << 10;

/// The calls in progress.
#[derive(Default)]
pub(super) struct PendingCalls {
    tasks: JoinSet<(u64, Result<CryptoStreamResponse, Aborted>, Charge)>,
    handles: HashMap<u64, AbortHandle>,
}

impl PendingCalls {
    pub(super) fn len(&self) -> usize {
        self.handles.len()
    }

    pub(super) fn contains(&self, call_id: u64) -> bool {
        self.handles.contains_key(&call_id)
    }

    /// Continues a call as a task. `charge` has the size of its request, and later that of its
    /// response.
    pub(super) fn spawn(
        &mut self,
        call_id: u64,
        call: RunningCall,
        counted: GaugeGuard,
        mut charge: Charge,
    ) {
        charge.grow(CALL_BYTES);
        let (handle, registration) = AbortHandle::new_pair();
        let call = Abortable::new(call, registration);
        self.tasks.spawn(async move {
            let _counted = counted;
            let result = call.await;
            charge.resize(CALL_BYTES + result.as_ref().map_or(0, |done| done.encoded_len()));
            (call_id, result, charge)
        });
        self.handles.insert(call_id, handle);
    }

    /// Cancels a pending call. Its response is CANCELLED, unless it has already finished.
    pub(super) fn cancel(&self, call_id: u64) {
        if let Some(handle) = self.handles.get(&call_id) {
            handle.abort();
        }
    }

    /// Returns the next response. Also returns `Pending` when there are no calls.
    pub(super) fn poll_response(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<CryptoStreamResponse> {
        if self.handles.is_empty() {
            return Poll::Pending;
        }
        match self.tasks.poll_join_next(context) {
            Poll::Ready(Some(ended)) => {
                // `RunningCall` catches panics, and nothing else aborts the tasks.
                let (call_id, result, _) = ended.expect("a call's task ends with its response");
                self.handles.remove(&call_id);
                Poll::Ready(result.unwrap_or_else(|_| cancelled(call_id)))
            }
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

fn cancelled(call_id: u64) -> CryptoStreamResponse {
    dispatch::failed(
        call_id,
        twinkeep_proto::v1::ErrorReason::Cancelled,
        "the caller cancelled the call; it may have been executed",
    )
}
