//! Stores the people that this node has seen. The leader also forgets those that have expired.

use std::time::Duration;

use tokio::time::sleep;
use twinkeep_api::maintenance::record_people;

use super::Scheduler;

/// The least time between two of this node's commands.
const RECORD_EVERY: Duration = Duration::from_secs(2);

impl Scheduler {
    pub(crate) async fn record_people(&self) {
        loop {
            sleep(RECORD_EVERY).await;
            if self.can_propose()
                && let Err(error) = record_people(&self.ports, &self.caches, self.is_leader()).await
            {
                tracing::debug!(%error, "the names of people were not stored");
            }
        }
    }
}
