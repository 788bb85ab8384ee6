//! Keys whose scheduled work is due.

use twinkeep_core::clock::now_ms;
use twinkeep_core::lifecycle::{Due, Task};
use twinkeep_core::state::{Fault, Read};

/// Most entries of a task that are examined for the metric and for Diagnose.
const DUE_MAX: usize = 1000;

pub(crate) fn due_within(state: &dyn Read, task: Task, within_ms: u64) -> Result<Vec<Due>, Fault> {
    let (now, mut due) = (now_ms(state)?, Due::page(state, task, None, DUE_MAX)?);
    due.retain(|due| due.at_ms <= now.saturating_add(within_ms));
    Ok(due)
}

/// Returns the keys whose waiting period has ended, and whose destruction waits for secrets.
pub fn held_by_secrets(state: &dyn Read) -> Result<Vec<Due>, Fault> {
    due_within(state, Task::AwaitSecrets, 0)
}
