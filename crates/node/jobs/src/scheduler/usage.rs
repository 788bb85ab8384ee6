//! Reports when keys were last used. A busy key costs about one log write an hour, shared with
//! other keys.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_api::maintenance::propose;
use twinkeep_core::id::KeyId;
use twinkeep_core::lifecycle::{LastUsed, LifecycleChange};
use twinkeep_core::record::Record as _;

use super::Scheduler;

const REPORT_EVERY: Duration = Duration::from_secs(5);
/// How often keys that stay in use are looked at again.
const REARM_EVERY: Duration = Duration::from_secs(600);
/// A recorded time that is younger than this is not updated.
const PRECISION_MS: u64 = 3_600_000;
/// Most keys of one command.
const KEYS_MAX: usize = 1000;

impl Scheduler {
    pub(crate) async fn report_usage(&self) {
        let (usage, mut rearmed) = (&self.caches.usage, Instant::now());
        loop {
            sleep(REPORT_EVERY).await;
            if rearmed.elapsed() >= REARM_EVERY {
                usage.rearm();
                rearmed = Instant::now();
            }
            if !self.can_propose() {
                continue;
            }
            let mut used: Vec<_> = usage.take().into_iter().collect();
            used.sort_unstable();
            for keys in used.chunks(KEYS_MAX) {
                let outdated: Vec<_> =
                    keys.iter().copied().filter(|key| self.is_outdated(key)).collect();
                if !outdated.is_empty()
                    && propose(&self.ports, LifecycleChange::Used(outdated)).await.is_err()
                {
                    usage.put_back(keys);
                }
                tokio::task::yield_now().await;
            }
        }
    }

    fn is_outdated(&self, key: &KeyId) -> bool {
        let recorded = LastUsed::load(&*self.ports.control.view(), key).ok().flatten();
        recorded.is_none_or(|used| used.at_ms.abs_diff(self.ports.clock.unix_ms()) > PRECISION_MS)
    }
}
