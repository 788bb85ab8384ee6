//! Runs an action in its own task, so that a disconnect cannot stop it between two RPCs.

use std::pin::pin;
use std::sync::Arc;

use http::Extensions;
use twinkeep_net::budget::Charge;
use twinkeep_pipeline::Peer;

/// The memory of an action, which stays charged to its connection after a disconnect.
pub(crate) struct Detached(Option<Charge>);

impl Detached {
    pub(crate) fn of(request: &Extensions, body: &[u8]) -> Self {
        let account = request.get::<Arc<Peer>>().and_then(|peer| peer.account.as_ref());
        Self(account.map(|account| account.charge(body.len())))
    }

    /// Returns `None` if the action panicked, or was dropped because it held too much memory.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        action: futures::future::BoxFuture<'static, T>,
    ) -> Option<T> {
        let task = tokio::spawn(async move {
            let Some(charge) = self.0 else { return Some(action.await) };
            let body_bytes = charge.bytes();
            charge.drive(move || body_bytes, pin!(action)).await
        });
        task.await.ok().flatten()
    }
}
