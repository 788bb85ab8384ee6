//! Applies the client's node selection, retries and hedging to requests on another transport.
//! `twinkeep agent` forwards HTTPS requests this way. It is not a stable API.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tonic::Status;
use twinkeep_pki::EndpointTrust;

use crate::call::{CallOptions, FirstAttempt, call};
use crate::message::ResponseMessage;
use crate::node::Node;
use crate::{Client, Error, Safety};

/// A response that ends a routed call.
#[derive(Debug)]
pub struct Routed<T> {
    /// The response.
    pub response: T,
    /// Whether the node has lost contact with the leader, if the response says.
    pub is_stale: Option<bool>,
}

impl<T: Send + 'static> ResponseMessage for Routed<T> {
    fn state_index(&self) -> u64 {
        0
    }

    fn state_age_ms(&self) -> Option<u64> {
        self.is_stale.map(u64::from)
    }
}

#[doc(hidden)]
impl Client {
    /// Runs a call whose attempts `send` makes, given a node's gRPC address. An attempt reports
    /// failures as tonic does: a transport error has a source, which is a [`tonic::ConnectError`]
    /// if nothing was sent. The caller tracks the state index.
    ///
    /// # Errors
    /// [`Error`] if no attempt succeeds.
    pub async fn route<T: Send + 'static>(
        &self,
        safety: Safety,
        send: impl Fn(&str) -> BoxFuture<'static, Result<Routed<T>, Status>> + Sync,
    ) -> Result<T, Error> {
        let sending = |node: &Arc<Node>, _, _| send(&node.address);
        // These requests carry a credential of their own.
        let options = CallOptions { needs_login: false, ..self.options(safety) };
        let first = FirstAttempt::NotStarted;
        let routed = call(&self.shared, &options, Instant::now(), first, &sending, &|_| Ok(()));
        Ok(routed.await?.response)
    }

    /// Returns the newest incarnation seen, or 0. When it changes, connections must be replaced.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.shared.fence.current().map_or(0, |current| current.incarnation.get())
    }

    /// Returns the check that refuses nodes of other clusters and older incarnations, for the TLS
    /// configuration of that transport.
    #[must_use]
    pub fn endpoint_trust(&self) -> Arc<dyn EndpointTrust> {
        Arc::clone(&self.shared.fence) as _
    }
}
