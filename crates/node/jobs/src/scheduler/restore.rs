//! Writes the audit record of a restore, which runs offline and cannot write one itself.

use tokio::time::sleep;
use twinkeep_api::maintenance::{propose, random_id};
use twinkeep_core::id::RequestId;
use twinkeep_core::record::RestoreRecord;
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::error::CallError;
use twinkeep_state::command::Command;

use super::{INTERVAL, Scheduler};

impl Scheduler {
    /// The record is written at least once: a restart or a new leader may write it again.
    pub(crate) async fn record_restores(&self) {
        let mut is_written = false;
        loop {
            sleep(INTERVAL).await;
            let restore = self.load::<RestoreRecord>().filter(|restore| !restore.is_recorded);
            if let Some(restore) = restore
                && self.is_leader()
                && let Err(error) = self.record_restore(&restore, &mut is_written).await
            {
                tracing::warn!(%error, "recording the restore failed and will be retried");
            }
        }
    }

    async fn record_restore(
        &self,
        restore: &RestoreRecord,
        is_written: &mut bool,
    ) -> Result<(), CallError> {
        if !*is_written {
            let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
            actor.record_restore(&self.ports, restore).await?;
            *is_written = true;
        }
        propose(&self.ports, Command::RestoreRecorded { begins: restore.begins }).await.map(drop)
    }
}
