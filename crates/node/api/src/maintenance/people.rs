//! Stores the names and groups of the people that this node has seen.

use twinkeep_core::people::{self, Person};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::Caches;
use twinkeep_state::command::Command;

use super::propose;

/// Proposes at most one command, if someone has changed or, with `expires`, has expired. After a
/// failure, a person is noted again when its JWT is next verified.
pub async fn record_people(ports: &Ports, caches: &Caches, expires: bool) -> Result<(), CallError> {
    if !people::are_stored(caches.records.cluster_version()?) {
        return Ok(());
    }
    let changed = caches.seen_people().take_changed(&*ports.control.view())?;
    let is_due = !changed.is_empty() || (expires && Person::any_expired(&*ports.control.view())?);
    if is_due {
        propose(ports, Command::RecordPeople(changed)).await?;
    }
    Ok(())
}
