//! Reports the rotations that need attention as metrics.

use std::time::Duration;

use metrics::gauge;
use tokio::time::sleep;
use twinkeep_api::maintenance::{ROTATION_PROBLEMS, scan_rotations};
use twinkeep_core::clock::UnixMs;
use twinkeep_pipeline::metrics::ROTATION_PROBLEM_SECRETS;

use super::Scheduler;

const REPORT_EVERY: Duration = Duration::from_secs(10);

impl Scheduler {
    /// Runs on every node, so that the alerts do not depend on a leader.
    pub(crate) async fn report_rotation_problems(&self) {
        loop {
            let now = self.ports.clock.unix_ms();
            let mut counts = ROTATION_PROBLEMS.map(|(kind, applies)| (kind, applies, 0));
            let scan = scan_rotations(&*self.ports.control, UnixMs::MAX, |entry| {
                for (_, applies, count) in &mut counts {
                    *count += u32::from(applies(entry, now));
                }
            });
            // A store that fails stops the node.
            if scan.await.is_ok() {
                for (kind, _, count) in counts {
                    gauge!(ROTATION_PROBLEM_SECRETS, "problem" => kind).set(f64::from(count));
                }
            }
            sleep(REPORT_EVERY).await;
        }
    }
}
