//! Exchanges the nodes' reports of their health and load.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tokio::time::{Instant, sleep};
use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::ports::{Freshness, Ports};
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::state::peers::{Demand, ENTRIES_MAX, Report};

const TICK: Duration = Duration::from_millis(250);

/// Publishes this node's health and load, and reads the others', until the node stops.
pub async fn exchange_reports(ports: Ports, caches: Arc<Caches>) {
    let bytes = |id: &InstanceId| Bytes::copy_from_slice(id.as_bytes());
    let mut last = Instant::now();
    while ports.stop.run_until_cancelled(sleep(TICK)).await.is_some() {
        let demand = caches.quotas.tick(std::mem::replace(&mut last, Instant::now()).elapsed());
        let own = Report {
            is_serving: caches.peers.is_serving.load(Ordering::Relaxed),
            is_fresh: ports.control.freshness() == Freshness::Fresh,
            hsms: ports
                .backends
                .hardware
                .serving()
                .iter()
                .chain(&ports.backends.external.serving())
                .take(ENTRIES_MAX)
                .map(bytes)
                .collect(),
            demand: demand
                .iter()
                .take(ENTRIES_MAX)
                .map(|(id, rate)| Demand { instance: bytes(id), rate: *rate })
                .collect(),
        };
        let mut reports = HashMap::new();
        let mut others: HashMap<InstanceId, u32> = HashMap::new();
        for (node, report) in ports.cluster.exchange_reports(own.encode_to_vec().into()) {
            let Ok(report) = Report::decode(report) else { continue };
            for Demand { instance, rate } in report.demand.iter().take(ENTRIES_MAX) {
                let Ok(id) = instance[..].try_into() else { continue };
                let sum = others.entry(InstanceId::from_bytes(id)).or_default();
                *sum = sum.saturating_add(*rate);
            }
            reports.insert(node, report);
        }
        caches.quotas.set_others(&others);
        reports.insert(caches.peers.me, own);
        *caches.peers.reports.write() = reports;
    }
}
