//! The background work of a data node: the scheduler, HSM maintenance, proxy health checks and
//! reports to peers.

mod scheduler;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::join5;
use twinkeep_api::Operations;
use twinkeep_api::maintenance::{exchange_reports, maintain_hsms};
use twinkeep_core::id::NodeId;
use twinkeep_pipeline::REFUSAL_WINDOW;

/// Returns the background work of the node `me`. It runs until the node stops.
pub fn background(operations: &Operations, me: NodeId) -> impl Future<Output = ()> + use<> {
    let (ports, caches, counter) = (operations.ports(), operations.caches(), operations.counter());
    let hardware = maintain_hsms(ports.clone(), Arc::clone(counter), me);
    let reports = exchange_reports(ports.clone(), Arc::clone(caches));
    let (gate, stop) = (Arc::clone(operations.gate()), ports.stop.clone());
    let refusals = async move {
        while stop.run_until_cancelled(tokio::time::sleep(REFUSAL_WINDOW)).await.is_some() {
            gate.flush_refusals();
        }
    };
    join5(
        Arc::clone(&ports.backends.external)
            .follow(Arc::clone(&ports.instances), ports.stop.clone()),
        refusals,
        hardware,
        reports,
        scheduler::run(ports.clone(), Arc::clone(caches), Arc::clone(counter), me),
    )
    .map(drop)
}
