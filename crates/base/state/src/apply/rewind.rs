//! After the clock was set back, counts rotation periods from no later than now.
//!
//! SetClock handles one page of the rotating keys and each clock tick the
//! next, so that no entry takes long.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::lifecycle::{Due, RotationRewind, Task};
use twinkeep_core::record::{ClusterRecord, KeyRecord, Record};
use twinkeep_core::state::Fault;

use super::Apply;
use super::keys::restart_rotation_period;

/// Most keys that one command reads.
const STEP_KEYS: usize = 256;

impl Apply<'_> {
    pub(super) fn start_rewind(
        &mut self,
        now: UnixMs,
        cluster: &ClusterRecord,
    ) -> Result<(), Fault> {
        let limit = if !cluster.rules().has_indexes() { usize::MAX } else { STEP_KEYS };
        self.rewind_page(now, None, limit)
    }

    pub(super) fn continue_rewind(&mut self, now: UnixMs) -> Result<(), Fault> {
        let Some(RotationRewind { after }) = RotationRewind::load(self.state, &())? else {
            return Ok(());
        };
        self.state.delete(RotationRewind::TABLE, &RotationRewind::row(&()));
        self.rewind_page(now, Some(&after), STEP_KEYS)
    }

    fn rewind_page(&mut self, now: UnixMs, after: Option<&Due>, limit: usize) -> Result<(), Fault> {
        let page = Due::page(self.state, Task::Rotate, after, limit)?;
        for due in &page {
            if let Some(mut key) = KeyRecord::load(self.state, &due.key)?
                && key.lifecycle.rotation.is_some_and(|rotation| rotation.last_ms > now)
            {
                restart_rotation_period(&mut key, now);
                self.touch(&mut key)?;
                self.save_key(&key)?;
            }
        }
        if let Some(&after) = page.last().filter(|_| page.len() == limit) {
            RotationRewind { after }.store(self.state);
        }
        Ok(())
    }
}
