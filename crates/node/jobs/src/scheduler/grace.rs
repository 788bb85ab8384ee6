//! Forgets a former grace period once no node can use it.
//!
//! Only the leader that asked knows which nodes have applied the change. Without this job, the next
//! leader would assume the former period for every node that is cut off.

use tokio::time::sleep;
use twinkeep_api::maintenance::propose;
use twinkeep_core::grace::{Extent, FormerGrace};
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_state::command::Command;

use super::{INTERVAL, Scheduler};

impl Scheduler {
    pub(crate) async fn forget_grace_periods(&self) {
        loop {
            sleep(INTERVAL).await;
            if self.is_leader()
                && let Err(error) = self.forget_unusable().await
            {
                tracing::debug!(%error, "former grace periods stay for now");
            }
        }
    }

    /// Forgets all former periods if it can, and otherwise tries the oldest.
    async fn forget_unusable(&self) -> Result<(), CallError> {
        let former = FormerGrace::within(&*self.ports.control.view(), Extent::Cluster)?;
        let mut indexes: Vec<_> = former.iter().map(|one| one.index).collect();
        indexes.sort_unstable();
        let changes = Changes::new(&self.ports);
        for upto in [indexes.last().copied(), indexes.first().copied()].into_iter().flatten() {
            let deadline = deadline::after(DEADLINE_DEFAULT);
            if changes.is_in_force(upto, Extent::Cluster, deadline).await? {
                return propose(&self.ports, Command::ForgetGrace { upto }).await.map(drop);
            }
        }
        Ok(())
    }
}
