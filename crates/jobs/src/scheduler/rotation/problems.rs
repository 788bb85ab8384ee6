//! Reports the rotations that need attention as metrics.

use std::time::Duration;

use metrics::gauge;
use tokio::time::sleep;
use twinkeep_api::maintenance::{ROTATION_PROBLEMS, rotations_until};
use twinkeep_core::clock::UnixMs;
use twinkeep_pipeline::metrics::ROTATION_PROBLEM_SECRETS;

use super::Scheduler;

const REPORT_EVERY: Duration = Duration::from_secs(10);

impl Scheduler {
    /// Runs on every node, so that the alerts do not depend on a leader.
    pub(crate) async fn report_rotation_problems(&self) {
        loop {
            // A store that fails stops the node.
            let entries =
                rotations_until(&*self.ports.control, UnixMs::MAX).await.unwrap_or_default();
            let now = self.ports.clock.unix_ms();
            for (kind, applies) in ROTATION_PROBLEMS {
                let count = entries.iter().filter(|entry| applies(entry, now)).count();
                gauge!(ROTATION_PROBLEM_SECRETS, "problem" => kind).set(count as f64);
            }
            drop(entries);
            sleep(REPORT_EVERY).await;
        }
    }
}
