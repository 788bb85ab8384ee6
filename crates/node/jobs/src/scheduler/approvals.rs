//! Reports the pending approval requests as a metric.

use std::time::Duration;

use metrics::gauge;
use tokio::time::sleep;
use twinkeep_core::approvals::Request;
use twinkeep_pipeline::metrics::APPROVAL_PENDING_REQUESTS;

use super::Scheduler;

const REPORT_INTERVAL: Duration = Duration::from_secs(2);

impl Scheduler {
    /// Runs on every data node.
    pub(crate) async fn report_approvals(&self) {
        let gauge = gauge!(APPROVAL_PENDING_REQUESTS);
        loop {
            let pending =
                Request::pending(&*self.ports.control.view(), &[], self.ports.clock.unix_ms());
            match pending {
                Ok(pending) => gauge.set(pending.len() as f64),
                Err(error) => tracing::warn!(%error, "the approval metric was not updated"),
            }
            sleep(REPORT_INTERVAL).await;
        }
    }
}
